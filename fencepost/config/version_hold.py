"""Reads the hold on the cluster version. It has no TOML key, because the release to roll back to would refuse one."""

from collections.abc import Mapping

from fencepost.config.nearest import quoted
from fencepost.errors import InputError
from fencepost.manual import cite
from fencepost.models.min_version import LOWEST_RUNNING_VERSION
from fencepost.models.status.version_hold import HOLD_VARIABLE


def read_held_version(environ: Mapping[str, str], supported: int) -> int | None:
    """Return the version above which a voter must not let the cluster rise, or None if there is no hold.

    Raises:
        InputError: it is too low, or is not a version up to `supported`. A higher one, such as 120 for 0.12.0, would
            hold nothing.
    """
    refuse_outdated_hold(environ)
    text = environ.get(HOLD_VARIABLE, "").strip()
    if not text:
        return None
    if text not in map(str, range(LOWEST_RUNNING_VERSION, supported + 1)):
        raise InputError(
            f"{HOLD_VARIABLE}={quoted(text)} is not a cluster version from {LOWEST_RUNNING_VERSION} to {supported}: use"
            " the one that `fencepost status` shows, or leave it empty for no pin"
        )
    return int(text)


def refuse_outdated_hold(environ: Mapping[str, str]) -> None:
    """Raise InputError for a hold below the lowest running version. Call it before any data is opened."""
    text, lowest = environ.get(HOLD_VARIABLE, "").strip(), LOWEST_RUNNING_VERSION
    if text in map(str, range(1, lowest)):
        raise InputError(
            f"{HOLD_VARIABLE}={text} is below {lowest}, the lowest cluster version at which this release runs. No data"
            f" was changed. If `fencepost status` shows cluster version {lowest} or later, pin that version instead."
            " Otherwise a rolling upgrade is impossible: stop every process, upgrade, remove the pin, and start. See"
            f" {cite('docs/operate/upgrade.md')}."
        )
