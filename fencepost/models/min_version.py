"""The query parameter by which a client refuses voters that are too old for it (`client/voter_version.py`)."""

from typing import Final

MIN_VERSION_PARAMETER: Final = "min_version"
MIN_VERSION: Final = 11
"""The cluster version of the oldest release that this release's clients work with."""
