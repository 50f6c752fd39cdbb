"""Each prompt as data, so that a program can answer by its kind and subject, without reading the screen."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from fencepost.models.outstanding.resolutions import Outcome


class Kind(Enum):
    """What a prompt asks for."""

    HOST_GONE = auto()
    STOPPED = auto()
    ATTESTER = auto()
    EVIDENCE = auto()
    RETRY_ATTESTATION = auto()
    GROUPS = auto()
    DONE = auto()
    STILL_WANTED = auto()
    DEFINITION = auto()
    REASON = auto()
    NUMBERS = auto()
    CONFIRMATION = auto()


class Subject(NamedTuple):
    """A run, an attempt or consecutive skipped occurrences.

    Attributes:
        number: its row, by which `Kind.NUMBERS` selects it.
        schedule: NAMESPACE/NAME.
        first: the scheduled time; None for a manual run.
        last: that of the last occurrence.
        attempt: of a question on whether it has stopped.
        host: of that attempt, if it is recorded.
    """

    number: int
    schedule: str
    run_id: str | None
    first: str | None
    last: str | None
    attempt: int | None = None
    host: str | None = None

    @property
    def key(self) -> str:
        """Identifies the work from one question to the next, as `DecisionForm.key` does."""
        return self.run_id or f"{self.schedule}@{self.first}"


@dataclass(frozen=True, slots=True)
class Prompt:
    """A request for one line. An empty line always means "later".

    Attributes:
        choices: the words that it accepts; empty for free text and numbers. A confirmation has only one.
    """

    kind: Kind
    subjects: Sequence[Subject]
    text: str
    choices: Sequence[str] = ()


class Answer(NamedTuple):
    """A confirmed answer.

    Attributes:
        outcome: None to run the work.
        current: run it under its schedule's current definition.
    """

    outcome: Outcome | None
    because: str
    current: bool = False
