"""Reads the hold on the cluster version. It has no TOML key, because the release to roll back to would refuse one."""

from collections.abc import Mapping

from fencepost.config.nearest import quoted
from fencepost.errors import InputError
from fencepost.models.version_hold import HOLD_VARIABLE


def read_held_version(environ: Mapping[str, str], supported: int) -> int | None:
    """Return the version above which a voter must not let the cluster rise, or None if there is no hold.

    Raises:
        InputError: it is not a version up to `supported`. A higher one, such as 70 for 0.7.0, would hold nothing.
    """
    text = environ.get(HOLD_VARIABLE, "").strip()
    if not text:
        return None
    if text not in map(str, range(1, supported + 1)):
        raise InputError(
            f"{HOLD_VARIABLE}={quoted(text)} is not a cluster version from 1 to {supported}: use the one that"
            " `fencepost status` shows, or leave it empty for no hold"
        )
    return int(text)
