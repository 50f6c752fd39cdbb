"""Table rows for voters and workers."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.client.formatting import format_slots
from fencepost.conditions import health
from fencepost.conditions.health import WorkerState
from fencepost.console.times import duration
from fencepost.manual import cite
from fencepost.manual.kubernetes import VOLUME_GUIDE
from fencepost.models.status.cluster import StatusForm, VoterForm, WorkerForm

LAG_ENTRIES: Final = 1_000
"""A smaller replication lag is normal."""
CLOCK_TOLERANCE_S: Final = 1.0
"""Voters exchange their clocks once a second, so smaller offsets are noise."""
_SUFFRAGE: Final = {
    "catching_up": "catching up, not voting yet",
    "not_accepted": f"disk not accepted; see {cite('docs/operate/hosts.md')}",
    "retired": "disk replaced",
}
_KUBERNETES_SUFFRAGE: Final = _SUFFRAGE | {"not_accepted": f"disk not accepted; see {VOLUME_GUIDE}"}


@dataclass(frozen=True, slots=True)
class VoterRow:
    """A voter's role, replication lag and clock offset from the responding voter, as display text."""

    name: str
    label: str
    log: str
    clock: str
    remarks: Sequence[str] = ()
    voting: bool = False


@dataclass(frozen=True, slots=True)
class WorkerRow:
    """A worker.

    Attributes:
        silent_s: time since its last poll, if it is out of contact.
        drained: when it was drained.
        pools: empty if it serves all.
    """

    name: str
    state: WorkerState
    silent_s: float | None = None
    drained: str | None = None
    slots: str = ""
    pools: str = ""

    @property
    def label(self) -> str:
        """The state as display text."""
        return self.state.value

    @property
    def ready(self) -> bool:
        """Whether it accepts work."""
        return self.state is WorkerState.READY


def voter_rows(status: StatusForm) -> list[VoterRow]:
    """Return a display row for each voter, with its log lag measured from the most advanced one."""
    latest_index = max(voter.applied_index for voter in status.voters)
    return [_voter_row(voter, status, latest_index - voter.applied_index) for voter in status.voters]


def worker_rows(status: StatusForm) -> list[WorkerRow]:
    """Return all workers with a valid credential, those that are not ready first."""
    rows = [_worker_row(worker, status) for worker in status.workers or ()]
    rows += [WorkerRow(name, WorkerState.NOT_SEEN) for name in status.unheard or ()]
    return sorted(rows, key=lambda row: (row.ready, row.name))


def _voter_row(voter: VoterForm, status: StatusForm, lag: int) -> VoterRow:
    """Build the display row of a voter that is `lag` log entries behind, with its role, clock skew and warnings."""
    if not voter.connected:
        return VoterRow(
            voter.name, "Not connected" if health.is_joining(status) else "Unreachable", "unknown", "unknown"
        )
    clock = "" if voter.name == status.node else "unknown"
    if (ahead_s := voter.clock_ahead_s) is not None:
        offset = f"{duration(abs(ahead_s))} {'ahead' if ahead_s > 0 else 'behind'}"
        clock = "in sync" if abs(ahead_s) < CLOCK_TOLERANCE_S else offset
    disk = "disk full, not voting" if voter.disk_full else "disk nearly full" if voter.disk_low else None
    suffrage = _KUBERNETES_SUFFRAGE if status.in_kubernetes else _SUFFRAGE
    return VoterRow(
        name=voter.name,
        label="Owner" if voter.name == status.owner else "Follower",
        log="up to date" if lag < LAG_ENTRIES and not voter.behind else f"{lag:,} entries behind",
        clock=clock,
        remarks=tuple(filter(None, (suffrage.get(voter.suffrage or ""), disk))),
        voting=health.can_vote(connected=True, suffrage=voter.suffrage, disk_full=voter.disk_full, behind=voter.behind),
    )


def _worker_row(worker: WorkerForm, status: StatusForm) -> WorkerRow:
    """Build a worker's display row; `silent_s` is set only if it is out of contact."""
    return WorkerRow(
        name=worker.name,
        state=health.worker_state(worker, status),
        silent_s=worker.last_contact_s if health.is_out_of_contact(worker, status) else None,
        drained=worker.drained,
        slots=format_slots(worker.places, hide_unused=True),
        pools="" if worker.pools is None else ", ".join(worker.pools) or "none",
    )
