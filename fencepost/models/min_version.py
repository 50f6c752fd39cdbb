"""The oldest cluster version that this release works with, and the parameter by which a client asks for it."""

from typing import Final

LOWEST_RUNNING_VERSION: Final = 12
"""Voters only replay the commands of lower versions, and clients refuse a voter that cannot run at it."""
MIN_VERSION_PARAMETER: Final = "min_version"
