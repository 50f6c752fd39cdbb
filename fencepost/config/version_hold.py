"""Reads the hold on the cluster version. It has no TOML key, because the release to roll back to would refuse one."""

from collections.abc import Mapping

from fencepost.config.nearest import quoted
from fencepost.errors import InputError
from fencepost.manual import cite
from fencepost.models.version_hold import HOLD_VARIABLE


def read_held_version(environ: Mapping[str, str], lowest: int, supported: int) -> int | None:
    """Return the version above which a voter must not let the cluster rise, or None if there is no hold.

    Raises:
        InputError: it is not a version from `lowest` to `supported`. A higher one, such as 70 for 0.7.0, would hold nothing.
    """
    text = environ.get(HOLD_VARIABLE, "").strip()
    if not text:
        return None
    if text in map(str, range(1, lowest)):
        raise InputError(
            f"{HOLD_VARIABLE}={text} is below {lowest}, the lowest cluster version at which this release runs. No data"
            f" was changed. If `fencepost status` shows cluster version {lowest} or later, hold that version instead."
            " Otherwise a rolling upgrade is impossible: stop every process, upgrade, remove the hold, and start. See"
            f" {cite('docs/operate/upgrade.md')}."
        )
    if text not in map(str, range(lowest, supported + 1)):
        raise InputError(
            f"{HOLD_VARIABLE}={quoted(text)} is not a cluster version from {lowest} to {supported}: use the one that"
            " `fencepost status` shows, or leave it empty for no hold"
        )
    return int(text)
