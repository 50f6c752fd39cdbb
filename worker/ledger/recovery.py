"""Crash recovery: unfinished work of earlier incarnations is reattached or marked lost, and never relaunched."""

from collections.abc import Iterable
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.engine.base import Engine, HostEngine, Liveness, Work, WorkRef
from fencepost.worker.engine.engines import ISOLATED_TASK
from fencepost.worker.engine.outcome_table import RESULTS, Ending
from fencepost.worker.ledger.ledger import Key
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import LedgerRow, MarkLost, RowState, StoreOutcome, StoreReceipt, outcome_command
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import INTERRUPTED
from fencepost.worker.protocol.kinds import TARGET_KINDS

_RESTARTED: Final = "the host has rebooted, so the job is not running and cannot start"
_EMPTIED: Final = "the previous worker's cgroup is empty, so the job is not running and cannot start"
_EMPTIED_UNCONFINED: Final = (
    "; the previous worker's cgroup is empty, which is no proof: a process can leave it, for example with su or sudo -i"
)
_ENDS_WITH_WORKER: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.is_delivery)
_RUNS_ON_HOST: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.runs_on_host)
_SENDER_EXITED: Final = "the sending worker exited, so the request is no longer in flight and cannot start"
_OUT_OF_SIGHT: Final = Liveness(
    "it ran in another container, whose processes this worker cannot see; it stops when that container exits",
    alive=False,
)
_OUTSIDE: Final = Liveness("it is not running in this worker's container, but may be outside it", alive=False)
_TASK_ENDED: Final = (
    "stopped by a shutdown of its worker: the task ignored the stop request, so its threads and processes were killed"
)

_log = get_logger("worker.recovery")


def recover_rows(
    rows: Iterable[LedgerRow], engine: HostEngine, incarnation: str, host: Host | None = None
) -> tuple[list[tuple[LedgerRow, Work]], list[tuple[Key, MarkLost | StoreReceipt]]]:
    """Reattach to the unfinished rows of earlier incarnations where possible, and plan to mark the others lost.

    Args:
        host: the identity of this host, if known; it may prove that lost work has stopped.

    Returns:
        The reattached rows with their work, and the ledger commands to commit first. These store missing receipts
        and mark the other rows lost, with evidence. After a crash before that commit, recovery starts over.
    """
    open_states = {RowState.RESERVED, RowState.CONSUMED, RowState.ACCEPTED}
    resumed: list[tuple[LedgerRow, Work]] = []
    commands: list[tuple[Key, MarkLost | StoreReceipt]] = []
    for row in rows:
        if row.state not in open_states or row.binding.incarnation == incarnation:
            continue
        key = (row.binding.run_id, row.binding.attempt)
        is_hidden = _is_hidden(row, engine, host)
        work = None if row.state is RowState.RESERVED or is_hidden else engine.reattach(work_ref(row))
        if work is not None:
            resumed.append((row, work))
            if row.receipt is None and work.receipt is not None:
                commands.append((key, StoreReceipt(work.receipt)))
            _log.info("attempt_resumed", run_id=key[0], attempt=key[1])
            continue
        loss = loss_command(row, engine, is_hidden=is_hidden)
        proof = _SENDER_EXITED if row.kind in _ENDS_WITH_WORKER else _proof_of_stop(row, engine, host)
        if proof is not None:
            loss = MarkLost(f"{proof}; before that: {loss.evidence}", quiet=True)
        elif note := _cgroup_evidence(row, engine, host):
            loss = MarkLost(loss.evidence + note, loss.alive, loss.quiet)
        commands.append((key, loss))
        _log.warning("attempt_lost", run_id=key[0], attempt=key[1], evidence=loss.evidence)
    return resumed, commands


def _is_in_another_container(row: LedgerRow, host: Host | None) -> bool:
    """Return whether a command or isolated task ran in another PID namespace of this boot, so its PIDs mean nothing."""
    if row.kind != "command" or row.host is None or host is None or row.host.boot != host.boot:
        return False
    earlier, current = row.host.container, host.container
    return earlier is not None and (current is None or not earlier.shares_namespace_with(current))


def _is_hidden(row: LedgerRow, engine: HostEngine, host: Host | None) -> bool:
    """Return whether a command or isolated task has no result, and ran where this worker cannot see its processes."""
    if row.kind != "command" or row.host is None or host is None or row.host.boot != host.boot:
        return False
    if row.host.container is None and host.container is not None:  # on the host, or by a release that recorded none
        is_elsewhere = not engine.check_liveness(work_ref(row)).alive
    else:
        is_elsewhere = _is_in_another_container(row, host)
    return is_elsewhere and engine.late_outcome(work_ref(row)) is None


def may_run_unseen(row: LedgerRow, engine: HostEngine, host: Host, *, sees_pods: bool) -> bool:
    """Return whether recovery here would lose work that a worker elsewhere on this volume may be able to follow."""
    if row.state not in {RowState.CONSUMED, RowState.ACCEPTED}:
        return False
    if row.kind == "pod":
        return not sees_pods
    return _is_hidden(row, engine, host) and _proof_of_stop(row, engine, host) is None


def has_only_stop_proof(row: LedgerRow) -> bool:
    """Return whether a lost attempt has provably stopped without a result, so that its policy may keep it Unknown."""
    return row.quiet and row.outcome is None and row.kind not in _ENDS_WITH_WORKER


def stuck_tasks(rows: Iterable[LedgerRow], incarnation: str) -> list[Key]:
    """Return an incarnation's in-process tasks that were called, and have neither a result nor a proof of their stop."""
    unfinished = (row for row in rows if row.receipt is not None and row.outcome is None and not row.quiet)
    own = (row.binding for row in unfinished if row.kind == "task" and row.binding.incarnation == incarnation)
    return list(dict.fromkeys((binding.run_id, binding.attempt) for binding in own))


def interrupt_tasks(keys: Iterable[Key], now_ms: int) -> list[tuple[Key, StoreOutcome | MarkLost]]:
    """Return the commands that record `stuck_tasks` as interrupted, once their threads and processes are gone."""
    outcome = Outcome(
        succeeded=False,
        reason=INTERRUPTED,
        exit_code=None,
        ended_ms=now_ms,
        evidence=_TASK_ENDED,
        before_stop=True,
        result=RESULTS[Ending.NO_RESULT],
    )
    return [(key, outcome_command(outcome)) for key in keys]


def recheck_lost(
    row: LedgerRow,
    engine: HostEngine,
    host: Host | None = None,
    *,
    scan_processes: bool = False,
    shared_proof: str | None = None,
) -> StoreOutcome | MarkLost | None:
    """Recheck a lost attempt; return the command that records a late outcome or new evidence, if there is any.

    Args:
        scan_processes: also scan all processes for survivors, which is slow.
        shared_proof: another instance's proof that the row's container has ended.
    """
    is_final = row.quiet and row.kind == "pod"  # the proof came from the kubelet's final status
    outcome = None if is_final else engine.late_outcome(work_ref(row))
    if outcome is not None:
        return outcome_command(outcome)
    if row.quiet:
        return None
    proof = _proof_of_stop(row, engine, host, may_scan=scan_processes or not row.alive)
    if proof is None and shared_proof is not None and row.kind in _RUNS_ON_HOST:
        proof = f"another instance confirms that {shared_proof}, so the job is not running and cannot start"
    if proof is not None:
        return MarkLost(f"{proof}; before that: {row.evidence}", quiet=True)
    if row.kind == "pod":  # may also be found running again, after an outage
        now = engine.check_liveness(work_ref(row))
        return None if now.alive == row.alive else MarkLost(now.description, now.alive)
    may_scan = scan_processes and not _is_in_another_container(row, host)
    if row.alive and may_scan and not (now := engine.check_liveness(work_ref(row))).alive:
        return MarkLost(f"the surviving processes have exited; {now.description}{_cgroup_evidence(row, engine, host)}")
    return None


def recheck_on_host(
    rows: Iterable[LedgerRow], engine: HostEngine, host: Host | None
) -> list[tuple[Key, StoreOutcome | MarkLost]]:
    """Return the results of `recheck_lost`, with scans, for the acknowledged commands and tasks among lost rows."""
    return [
        ((row.binding.run_id, row.binding.attempt), found)
        for row in rows
        if row.kind in _RUNS_ON_HOST and row.answer is not None and row.outcome is None
        if (found := recheck_lost(row, engine, host, scan_processes=True)) is not None
    ]


def _proof_of_stop(row: LedgerRow, engine: HostEngine, host: Host | None, *, may_scan: bool = True) -> str | None:
    """Describe what proves that an attempt stopped for good: a reboot, its container's end or an empty cgroup."""
    if host is None or row.host is None or row.kind not in _RUNS_ON_HOST:
        return None
    if host.was_rebooted_since(row.host):
        return _RESTARTED
    container = row.host.container if row.host.boot == host.boot and row.host != host else None
    if container and host.container and (end := engine.proof_of_container_end(container, host.container)):
        return f"{end}, so the job is not running and cannot start"
    proof = _empty_cgroup(row, engine, host) if row.host.is_confined and may_scan else None
    return None if proof is None or engine.check_liveness(work_ref(row)).alive else proof


def _empty_cgroup(row: LedgerRow, engine: HostEngine, host: Host | None) -> str | None:
    """Describe the empty cgroup of an attempt's earlier incarnation; None if it is not known to be empty."""
    if host is None or row.host is None or row.kind not in _RUNS_ON_HOST:
        return None
    earlier = row.host.cgroup if row.host.boot == host.boot else None
    return _EMPTIED if earlier not in {None, host.cgroup} and engine.is_cgroup_empty(earlier) else None


def _cgroup_evidence(row: LedgerRow, engine: HostEngine, host: Host | None) -> str:
    """Return a note to append if the attempt's cgroup is empty, although that proves nothing."""
    return _EMPTIED_UNCONFINED if _empty_cgroup(row, engine, host) else ""


def loss_command(row: LedgerRow, engine: Engine, *, is_hidden: bool = False) -> MarkLost:
    """Return the command that marks a row lost, citing its last phase and, if it was consumed, the host's state."""
    if row.state is RowState.RESERVED:
        return MarkLost(
            "reserved_only: this ledger never consumed the permit, so the worker never launched the job;"
            " the process that reserved it has exited"
        )
    stop = "" if row.stop_noted_ms is None else "; a stop had been requested"
    unseen = _OUT_OF_SIGHT if row.host and row.host.container else _OUTSIDE
    host = unseen if is_hidden else engine.check_liveness(work_ref(row))
    if row.receipt is None:
        perhaps = "" if host.quiet else ": it may or may not have been launched"
        phase = f"consumed_without_receipt{perhaps}{stop}"
    else:
        phase = f"observer_lost: the job was launched, and the worker monitoring it exited{stop}"
    return MarkLost(f"{phase}; {host.description}", host.alive, host.quiet)


def work_ref(row: LedgerRow) -> WorkRef:
    """Extract the fields that an engine needs to find a row's work."""
    return WorkRef(
        run_id=row.binding.run_id,
        attempt=row.binding.attempt,
        execution_id=row.receipt.execution_id if row.receipt is not None else None,
        kind=ISOLATED_TASK if row.isolated_task else row.kind,
        claim=row.claim,
        consumed_ms=row.consumed_ms,
        stop_requested=row.stop_noted_ms is not None,
    )
