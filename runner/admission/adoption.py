"""The owner's side of adoption: offers orphans to polling workers, and records the adoptions that they request."""

import asyncio
import contextlib
import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.runner.admission.listing import build_claim
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdoptOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt import TERMINAL
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.ports import CheckpointCache, Node
from fencepost.runner.runner import Runner
from fencepost.runner.settings import Timing
from fencepost.runner.workers import orphans
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.untracked_pods import is_untracked
from fencepost.worker.protocol import Orphan, Sighting
from fencepost.worker.protocol.adoption import MAX_ADOPTIONS
from fencepost.worker.protocol.frozen_target import claim_to_store
from fencepost.worker.protocol.kinds import TARGET_KINDS

SCANS_PER_CONTACT_TIMEOUT: Final = 15
_MAX_UNKNOWN: Final = 1_000
"""Unknown attempts of any kind that one scan examines. The next scan continues after them."""
_KINDS: Final = [kind for kind, row in TARGET_KINDS.items() if row.runs_elsewhere]


@dataclass(frozen=True, slots=True)
class AdoptionReply:
    """The fields of a `PollReply` with the same names."""

    orphans: Sequence[Orphan] = ()
    adopted: Sequence[Orphan] = ()
    resolved: Sequence[Sighting] = ()


NOTHING: Final = AdoptionReply()


class Adoptions:
    """Handles adoption during one epoch. All workers share a periodic scan, so most polls read nothing."""

    def __init__(self, owned: OwnedEpoch, runner: Runner, node: Node, memory: CheckpointCache, timing: Timing) -> None:
        self.owned = owned
        self._runner, self._node, self._memory, self._timing = runner, node, memory, timing
        self._next_scan_s, self._unknown = 0.0, attestable.Slices()
        self._candidates: dict[AttemptKey, Attempt] = {}
        self._offered_to: set[str] = set()

    async def exchange(self, contact: Contact, sightings: Sequence[Sighting]) -> AdoptionReply:
        """Record the adoptions that a poll requests, and return its offers, adoptions and resolved pods.

        A failure is not reported: the attempts are offered again after the next scan.
        """
        if self.owned.ended:
            return NOTHING
        if contact.adopting is None and not any(map(contact.accepts_kind, _KINDS)):
            return NOTHING  # no result of the scan could concern this worker
        if self.owned.served.served_s >= self._next_scan_s:
            self._next_scan_s = self.owned.served.served_s + self._timing.contact_s / SCANS_PER_CONTACT_TIMEOUT
            self._candidates, self._offered_to = await self._node.read(self._scan), set()
        wanted = {(each.run_id, each.attempt): each.execution_id for each in sightings if each.adopts}
        keys = [*wanted, *self._take_candidates(contact)]
        if not keys and not sightings:
            return NOTHING
        ops = await self._node.read(lambda db: self._adopt_ops(db, contact, keys, wanted))
        if ops and await self._commit(ops):
            self._offered_to.discard(contact.worker)  # more orphans may remain than fit in a reply
            keys += self._take_candidates(contact)
        return await self._node.read(lambda db: self._reply(db, contact, keys, sightings))

    async def review_pods(self, contact: Contact, sightings: Sequence[Sighting]) -> list[str]:
        """List the sighted pods that are untracked, and return the execution IDs of those that may now disappear."""
        pods = [each for each in sightings if each.pod and contact.serves_namespace(each.pod.namespace)]
        if not pods:
            return []
        untracked = await self._node.read(lambda db: _select_untracked(db, pods))
        self.owned.untracked_pods.record(untracked, self.owned.served.served_s)
        deleted = [each for each in untracked if each.pod and each.pod.awaits_release]
        if not deleted:
            return []
        try:
            async with asyncio.timeout(self._timing.propose_s):
                await self._node.barrier()  # a deposed owner has no record of its successor's attempts either
        except NotApplied, OutcomeUnknown, TimeoutError:
            return []  # the worker asks again
        confirmed = await self._node.read(lambda db: _select_untracked(db, deleted))
        return [each.execution_id for each in confirmed]

    def _scan(self, db: sqlite3.Connection) -> dict[AttemptKey, Attempt]:
        """Return this generation's orphans, and the adopted attempts that their workers do not list."""
        generation = queries.head(db).generation
        opened = (each for of_worker in self._memory.open_attempts(db).values() for each in of_worker.values())
        if self._unknown.is_done:
            self._unknown = attestable.Slices()
        unknown = attestable.unknown_elsewhere(db, self._unknown.next_bounds(db, _MAX_UNKNOWN))
        found = {}
        for attempt in (*filter(orphans.is_adoptable, opened), *unknown):
            holder = self.owned.workers.get(attempt.worker)
            is_unlisted = holder is not None and orphans.lacks_adopted_row(holder, attempt)
            if attempt.generation == generation and (is_unlisted or self._is_orphan(attempt)):
                found[attempt.run_id, attempt.n] = attempt
        return found

    def _take_candidates(self, contact: Contact) -> list[AttemptKey]:
        """Return the scanned attempts that concern a worker, once per scan; those that are not yet Unknown first.

        Each group starts at a varying position, so that work which nobody can find does not hide the rest.
        """
        if not self._candidates or contact.worker in self._offered_to:
            return []
        self._offered_to.add(contact.worker)
        groups: tuple[list[AttemptKey], list[AttemptKey]] = ([], [])
        for key, attempt in self._candidates.items():
            if orphans.may_adopt(contact, attempt) or orphans.lacks_adopted_row(contact, attempt):
                groups[attempt.state is AttemptState.UNKNOWN or attempt.unresolved].append(key)
        keys: list[AttemptKey] = []
        for group in filter(None, groups):
            start = contact.number * MAX_ADOPTIONS % len(group)
            keys += group[start:] + group[:start]
        return keys[:MAX_ADOPTIONS]

    def _adopt_ops(
        self, db: sqlite3.Connection, contact: Contact, keys: Iterable[AttemptKey], wanted: Mapping[AttemptKey, str]
    ) -> list[AdoptOp]:
        """Return an operation for each of these attempts that the worker may adopt and has found."""
        adopter = (contact.worker, contact.incarnation, contact.ledger)
        return [
            AdoptOp(*key, *adopter, attempt.revision, wanted.get(key))
            for key, attempt in _read_attempts(db, keys).items()
            if (key in wanted or orphans.still_observes(contact, attempt)) and self._is_offered(db, contact, attempt)
        ]

    async def _commit(self, ops: Sequence[AdoptOp]) -> bool:
        """Propose adoptions, and return whether any is known to be recorded."""
        recorded: list[AdoptOp] = []
        with contextlib.suppress(NotApplied, OutcomeUnknown):
            results = await self._runner.submit_all(ops)
            recorded = [op for op, result in zip(ops, results, strict=True) if result.kind == "recorded"]
        for op in recorded:
            self._candidates.pop((op.run_id, op.attempt), None)
        return bool(recorded)

    def _reply(
        self, db: sqlite3.Connection, contact: Contact, keys: Iterable[AttemptKey], sightings: Sequence[Sighting]
    ) -> AdoptionReply:
        """Sort these attempts into offers and adoptions, and select the sighted work whose attempt is finished."""
        if contact.adopting is None:
            return NOTHING
        attempts = _read_attempts(db, keys).values()
        finished = {
            key
            for key, attempt in _read_attempts(db, ((each.run_id, each.attempt) for each in sightings)).items()
            if attempt.state in TERMINAL and contact.serves_scope(attempt.authority, attempt.namespace)
        }
        return AdoptionReply(
            [self._describe(db, contact, each) for each in attempts if self._is_offered(db, contact, each)],
            [self._describe(db, contact, each) for each in attempts if orphans.lacks_adopted_row(contact, each)],
            [each for each in sightings if not each.adopts and (each.run_id, each.attempt) in finished],
        )

    def _is_orphan(self, attempt: Attempt) -> bool:
        holder = self.owned.workers.get(attempt.worker)
        return orphans.is_orphan(attempt, holder, self.owned.served.served_s, self._timing)

    def _is_offered(self, db: sqlite3.Connection, contact: Contact, attempt: Attempt) -> bool:
        """Whether an attempt is an orphan that this worker may take from another ledger."""
        return (
            (attempt.worker, attempt.ledger) != (contact.worker, contact.ledger)
            and orphans.may_adopt(contact, attempt)
            and self._is_orphan(attempt)
            and not queries.is_drained_or_retired(db, contact.worker, contact.incarnation)
        )

    def _describe(self, db: sqlite3.Connection, contact: Contact, attempt: Attempt) -> Orphan:
        """Describe an attempt as this worker's. Its holder's ledger ID authorizes reports, and must not be revealed."""
        head, run = queries.head(db), self._memory.run(db, attempt.run_id)
        assert run is not None, "an attempt without its run"
        own = replace(attempt, worker=contact.worker, incarnation=contact.incarnation, ledger=contact.ledger)
        claim = None
        if own.kind == "remote":
            claim = build_claim(db, self._memory, head, own, queries.verified_target(db, run.schedule_id, own.digest))
        return Orphan(
            binding=binding_of(head, run, own),
            kind=own.kind,
            started_ms=own.started_ms or own.admitted_ms or own.claimed_ms,
            execution_id=own.execution_id,
            claim=None if claim is None else claim_to_store(claim),
            stop_requested=own.state is AttemptState.CANCELLING,
        )


def _select_untracked(db: sqlite3.Connection, pods: Iterable[Sighting]) -> list[Sighting]:
    return [each for each in pods if is_untracked(each.attempt, queries.attempts(db, each.run_id))]


def _read_attempts(db: sqlite3.Connection, keys: Iterable[AttemptKey]) -> dict[AttemptKey, Attempt]:
    """Return those of the attempts that exist, each once."""
    found = {key: find_attempt(queries.attempts(db, key[0]), key[1]) for key in dict.fromkeys(keys)}
    return {key: attempt for key, attempt in found.items() if attempt is not None}
