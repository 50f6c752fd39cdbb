"""One command while it is applied: what all its operations share, and how they write rows."""

import sqlite3
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint import legacy_text
from fencepost.runner.checkpoint.ops import Operation
from fencepost.runner.checkpoint.ops.results import News, OpResult
from fencepost.runner.checkpoint.ops.versions import STORED_FACTS
from fencepost.runner.checkpoint.records import Attempt, Event, Head, Run
from fencepost.runner.checkpoint.tables.cache import Cache
from fencepost.runner.checkpoint.tables.events import encode_fact

MAX_DISPLACED: Final = 1_200
"""How many instants one command may end for later ones, those of schedules that run after them included.

Where 32 schedules run after one, and 32 after each of those, each still gives up more at every instant than comes.
"""
MAX_EVIDENCE_CHARS: Final = 5_000
"""Of one event: more than an attestation or a report may hold."""


class Cause(Struct, frozen=True, gc=False):
    """Who moved a row, by which operation, and why; written on each event.

    Attributes:
        actor: name of the voter, worker or principal that asked.
        why: a reason code or a name, never a sentence.
        evidence: text supplied by the caller or worker, stored as given.
    """

    actor: str
    op: str
    why: str | None = None
    evidence: str | None = None
    fact: Fact | None = None


@dataclass(slots=True)
class Commit:
    """The open command.

    Attributes:
        cache: what the ordinary operations read and write.
        head: the register's row, with this command's revision and clamped now already in it.
        voter: name of the voter that proposed.
        version: of the command: what it brings about stays what it was, however much later programs know.
        ended: planned runs that ended in the running op, for the schedules that run after theirs.
        asked: who asked for the running op, if it is a change that somebody asked for.
        displaceable: how many instants this command may still end for later ones.
        now_ms: the command's clamped now, milliseconds since the epoch, UTC.
        revision: the revision that this command makes; every row it changes carries it.
    """

    cache: Cache
    head: Head
    voter: str
    version: int
    ended: list[Run] = field(default_factory=list)
    asked: Operation | None = None
    displaceable: int = MAX_DISPLACED
    now_ms: int = field(init=False)
    revision: int = field(init=False)
    _changed: dict[str, None] = field(default_factory=dict)
    _news: list[News] = field(default_factory=list)
    _ordinal: int = 0

    def __post_init__(self) -> None:
        self.now_ms, self.revision = self.head.now_ms, self.head.revision

    @property
    def db(self) -> sqlite3.Connection:
        """The tables, to change anything in them. Read this property anew each time: the cache forgets what it knows."""
        return self.cache.edited_tables()

    @property
    def tables(self) -> sqlite3.Connection:
        """The tables, to read them, and to change only rows of ended runs. Read this property anew each time."""
        return self.cache.tables()

    def note(self, key: str) -> None:
        """Name a changed row in the running op's result."""
        self._changed[key] = None

    def take_changed(self) -> tuple[str, ...]:
        """Return the rows changed since the last call, in order."""
        changed = tuple(self._changed)
        self._changed.clear()
        return changed

    def tell(self, news: News) -> None:
        """Name something that happened in the running op's result."""
        self._news.append(news)

    def take_news(self) -> tuple[News, ...]:
        """Return what happened since the last call, in order."""
        news = tuple(self._news)
        self._news.clear()
        return news

    def event(
        self,
        cause: Cause,
        *,
        run_id: str | None = None,
        attempt: int | None = None,
        from_state: str | None = None,
        to_state: str | None = None,
        run_state: str | None = None,
    ) -> int:
        """Add one line to the trail; returns its ordinal in this revision."""
        comment = self.asked.because if self.asked is not None and self.asked.principal == cause.actor else None
        why, observed, fact = cause.why, cause.evidence, None
        if cause.fact is not None and self.version >= STORED_FACTS:
            message = cause.fact.message
            fact = encode_fact(replace(cause.fact, message=message[:MAX_EVIDENCE_CHARS]) if message else cause.fact)
        elif cause.fact is not None:
            why = legacy_text.event_text(legacy_text.EVENT_WHY, cause.fact) or why
            observed = legacy_text.event_text(legacy_text.EVENT_EVIDENCE, cause.fact) or observed
        evidence = "; ".join(filter(None, (comment, observed)))[:MAX_EVIDENCE_CHARS] or None
        at = (self.revision, self._ordinal, self.now_ms, cause.actor)
        self.cache.add_event(
            Event(*at, run_id, attempt, cause.op, from_state, to_state, run_state, why, evidence, fact)
        )
        self._ordinal += 1
        return self._ordinal - 1

    def put_attempt(self, attempt: Attempt) -> None:
        """Write an attempt's row, whole."""
        self.cache.put_attempt(attempt)
        self.note(f"attempt:{attempt.run_id}.{attempt.n}")

    def take_slot(self, schedule_id: str, run_id: str | None) -> None:
        """Give the schedule's overlap slot to a run, or free it."""
        self.cache.move_schedule(schedule_id, slot_run_id=run_id, revision=self.revision)
        self.note(f"schedule:{schedule_id}")

    def capacity_free(self, pool: str) -> bool:
        """Return whether the pool has room for one more attempt."""
        found = self.cache.pool(pool)
        return found is not None and found.held < found.limit


Handlers = Mapping[type, Callable[[Commit, Any], OpResult]]
"""The function that applies each type of operation."""
