"""Outcomes of a single-byte corruption."""

from dataclasses import dataclass
from enum import Enum


class Fate(Enum):
    """Outcomes in report order."""

    HARM = "harm"
    REFUSED = "refused"  # startup fails with a one-line error
    NOTICED = "noticed"  # the process starts and does not use the corrupt data
    HARMLESS = "harmless"  # same result as without corruption


@dataclass(frozen=True)
class Verdict:
    """An outcome and its explanation."""

    fate: Fate
    why: str = ""
