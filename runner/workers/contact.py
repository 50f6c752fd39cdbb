"""What the owner knows about one worker."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from operator import attrgetter
from typing import Final

from fencepost.worker.protocol import Held
from fencepost.worker.protocol.declarations import NO_DECLARATIONS, Declarations
from fencepost.worker.protocol.kinds import TARGET_KINDS, Kind
from fencepost.worker.protocol.left_out import BlockedLoop, LeftOut
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.slots import Occupancy, Places, SlotGroup, Taken
from fencepost.worker.protocol.task_form import TaskForm
from fencepost.worker.protocol.worker_pod import WorkerPod

_IMPLIED_KINDS: Final = ("command", "webhook", "task", "remote")
"""The kinds served by a worker that lists none. Such workers are old, so this never grows."""
AttemptKey = tuple[str, int]  # (run_id, n)


@dataclass(frozen=True, slots=True)
class Contact:
    """A worker's state as of its latest poll.

    Attributes:
        pools: the pools that it serves, within its credential's; None for all.
        denied_pools: pools that it lists but its credential does not allow.
        namespaces: its credential's namespaces; None for all.
        serves: the target kinds that it can launch; None for all.
        tasks: its Python tasks by name.
        held: its ledger rows by attempt.
        known: this owner has every change to `held` since a full listing.
        complete: `held` is known and does not continue in the next poll.
        epoch: the epoch of the last response that this incarnation received.
        served_s: served time of the poll.
        mono_s: monotonic time of the poll.
        since_s: served time of this incarnation's first poll.
        revoked: a token of its credential was revoked since the poll, so the next process to poll gets the name.
        slot_limits: its slot limits; None if it reports only the free count in `slots`.
        taken: its occupied slots.
        reserve: its free slots that only notifications may use.
        leaves: it is shutting down gracefully.
        extensions: the target extensions that it supports (`worker.protocol.targets`).
        listed_pools: the pools to which its configuration restricts it, if any.
        omitted_pools: pools that its credential names but that restriction excludes.
        users: the users that it allows; None if it does not list them.
        code_version: as in its poll, or else its incarnation.
        host, pod, blocked_loop: as in its poll.
        left_out: as in its poll; None on Linux.
        declared: as in the latest poll of its process that had any.
        adopting: the attempts that its poll asks to adopt; None if it cannot adopt any.
        update_number: the number of the later message that set `slots`, `reserve` and `taken`; 0 if the poll did.
        reported: the attempts that this message names. Like those in `held`, they are accounted for in `slots`.
    """

    worker: str
    pools: frozenset[str] | None
    namespaces: frozenset[str] | None
    incarnation: str
    ledger: str
    start_count: int
    number: int
    epoch: int
    slots: int
    held: Mapping[AttemptKey, Held]
    complete: bool
    served_s: float
    mono_s: float
    since_s: float = 0.0
    revoked: bool = False
    serves: frozenset[str] | None = None
    tasks: Mapping[str, TaskForm] = field(default_factory=dict)
    known: bool = True
    slot_limits: Places | None = None
    taken: Sequence[Taken] = ()
    reserve: int = 0
    leaves: bool = False
    extensions: frozenset[str] = frozenset()
    denied_pools: frozenset[str] = frozenset()
    listed_pools: frozenset[str] | None = None
    omitted_pools: frozenset[str] = frozenset()
    users: frozenset[str] | None = None
    code_version: str = ""
    host: str | None = None
    pod: WorkerPod | None = None
    left_out: LeftOut | None = None
    blocked_loop: BlockedLoop | None = None
    declared: Declarations = NO_DECLARATIONS
    resources: Resources | None = None
    adopting: frozenset[AttemptKey] | None = None
    update_number: int = 0
    reported: frozenset[AttemptKey] = frozenset()

    def repeats(self, earlier: Contact) -> bool:
        """Whether its poll was only a heartbeat, which gives a turn nothing new to act on."""
        return _lasting_fields(self) == _lasting_fields(earlier)

    def occupancy(self) -> Occupancy | None:
        """Return slot use by kind and pool; None if the worker has only an overall limit."""
        if self.slot_limits is None or not (self.slot_limits.kinds or self.slot_limits.pools):
            return None
        return Occupancy(self.slot_limits, self.taken)

    def slot_group(self, kind: Kind, pool: str) -> SlotGroup:
        """Return the kind and pool whose slot limits apply; each is None if it has no separate limit."""
        return (None, None) if self.slot_limits is None else self.slot_limits.group_of(kind, pool)

    def can_launch(self, kind: Kind) -> bool:
        """Whether the worker can launch this kind. For tasks, it must have at least one."""
        return bool(self.tasks) if kind == "task" else self.accepts_kind(kind)

    def capabilities(self, kind: Kind) -> Iterable[str]:
        """Return the `Run.needs` values of this kind that the worker satisfies; "" stands for commands."""
        return self.tasks if kind == "task" else (TARGET_KINDS[kind].capability or "",)

    def accepts_kind(self, kind: Kind) -> bool:
        return kind in (_IMPLIED_KINDS if self.serves is None else self.serves)

    def supports(self, kind: Kind, needs: str | None) -> bool:
        """Whether the worker can launch a run with this `Run.kind` and `Run.needs`."""
        return needs in self.tasks if kind == "task" else self.accepts_kind(kind)

    def may_allow(self, user: str | None) -> bool:
        """Whether the worker allows a command's `user`, or has too many users to list."""
        return user is None or self.users is None or user in self.users

    def serves_scope(self, pool: str, namespace: str) -> bool:
        """Whether the worker serves both this pool and this namespace."""
        return (self.pools is None or pool in self.pools) and self.serves_namespace(namespace)

    def serves_namespace(self, namespace: str) -> bool:
        return self.namespaces is None or namespace in self.namespaces

    @property
    def is_idle(self) -> bool:
        """Whether the worker lists no unfinished attempts."""
        return all(row.phase == "ended" for row in self.held.values())

    @property
    def has_shut_down(self) -> bool:
        """Whether the worker is shutting down and lists no unfinished attempts.

        The list need not be `known`: a worker's last poll may follow its eviction, and it exits without listing again.
        """
        has_more_to_list = self.known and not self.complete
        return self.leaves and not has_more_to_list and self.is_idle

    @property
    def takes_nothing(self) -> bool:
        """Whether the worker is idle but offers no slots, because its disk is full or it is shutting down.

        One whose slots are taken by the work of an adopted ledger lists no attempt, but is not idle.
        """
        return self.slots == 0 and self.complete and not (self.held or self.reported or self.taken)


_HEARTBEAT_FIELDS: Final = frozenset({"number", "served_s", "mono_s", "resources"})
_lasting_fields: Final = attrgetter(*(each.name for each in fields(Contact) if each.name not in _HEARTBEAT_FIELDS))
