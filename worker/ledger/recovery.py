"""Crash recovery: decides what to record about work that an earlier *incarnation* (worker process) left unfinished.

Nothing is launched again. The engine *reattaches* to work that it can still observe. Any other row is marked *lost*,
which makes a permitted attempt Unknown, and is then rechecked for a late result. Only for a lost webhook does the
cluster start another attempt.

A lost row is *alive* if its work was seen running, and *quiet* if there is a *proof of stop*: the work is not running
and cannot start. The cluster may then confirm a cancellation or let the next run start, so a false proof could make two
runs overlap. Finding no process is never a proof, because the work may run where this worker cannot see it.

These functions only return ledger commands, which the caller commits. `host` is where this incarnation runs, and
`row.host` is where the work was launched. Without both, the host proves nothing. A caller that commits holds the
ledger's lock, so no earlier incarnation can still consume a permit or change a row.
The failure model assumes that a ledger is never reverted, and that copies of a host or ledger never run concurrently.

The *ledger* has a row per attempt. A row is *reserved* first, *consumed* once it uses its permit to launch, and
*accepted* once it has the engine's *receipt*: the work's execution ID and start time. An *instance* is one of several
workers that share a volume. Work is *hidden* if it may be running in a PID namespace other than this worker's.
"""

from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from fencepost.log import get_logger
from fencepost.worker.engine.base import Engine, ExitWitness, HostEngine, Liveness, Work, WorkRef
from fencepost.worker.engine.engines import ISOLATED_TASK
from fencepost.worker.engine.outcome_table import RESULTS, Ending, StopCause
from fencepost.worker.ledger.ledger import Key
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import LedgerRow, MarkLost, RowState, StoreOutcome, StoreReceipt, outcome_command
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import INTERRUPTED
from fencepost.worker.protocol.kinds import TARGET_KINDS

_UNFINISHED: Final = frozenset({RowState.RESERVED, RowState.CONSUMED, RowState.ACCEPTED})
_ENDS_WITH_WORKER: Final = frozenset(name for name, kind in TARGET_KINDS.items() if kind.is_delivery)
"""Webhooks, which the worker process sends itself."""
_RUNS_ON_HOST: Final = frozenset(name for name, kind in TARGET_KINDS.items() if kind.runs_on_host)
"""Commands and tasks. A pod or remote job continues whatever happens to the worker's host."""

_REBOOTED: Final = "the host has rebooted, so the job is not running and cannot start"
_CGROUP_EMPTY: Final = "the previous worker's cgroup is empty, so the job is not running and cannot start"
_CGROUP_EMPTY_WITHOUT_PROOF: Final = (
    "; the previous worker's cgroup is empty, which is no proof: a process can leave it, for example with su or sudo -i"
)
_NAMESPACE_NOT_CLEAR: Final = "; there is no proof of its stop while another process in this PID namespace, such as a sidecar's, could be part of it"
_PROCESS_EXITED: Final = "its main process has exited, but work that it started may still be running"
_SENDER_EXITED: Final = "the sending worker exited, so the request is no longer in flight and cannot start"
_IN_ANOTHER_CONTAINER: Final = Liveness(
    "it ran in another container, whose processes this worker cannot see; it stops when that container exits",
    alive=False,
)
_OUTSIDE_CONTAINER: Final = Liveness("it is not running in this worker's container, but may be outside it", alive=False)
TASK_ENDED: Final = (
    "stopped by a shutdown of its worker: the task ignored the stop request, so its threads and processes were killed"
)
_LEFTOVERS_ENDED: Final = (
    "stopped by a shutdown of its worker: the function had {},"
    " but work that it started was still running, and was killed"
)

_log = get_logger("worker.recovery")


def recover_rows(
    rows: Iterable[LedgerRow], engine: HostEngine, incarnation: str, host: Host | None = None
) -> tuple[list[tuple[LedgerRow, Work]], list[tuple[Key, MarkLost | StoreReceipt]]]:
    """Reattach to the unfinished rows of earlier incarnations where possible, and plan to mark the others lost.

    Args:
        incarnation: this process's ID. Rows that were assigned to this process are left alone.

    Returns:
        The reattached rows with their work, and the ledger commands to commit first. Reattaching never starts work,
        so recovery can start over after a crash before that commit. The decisions need no check: the worker commits
        before anything else can change these rows, and their states allow these commands.
    """
    resumed: list[tuple[LedgerRow, Work]] = []
    commands: list[tuple[Key, MarkLost | StoreReceipt]] = []
    for row in rows:
        if row.state not in _UNFINISHED or row.binding.incarnation == incarnation:
            continue
        binding = row.binding
        is_hidden = _is_hidden(row, engine, host)
        work = None
        # A reserved row launched nothing. Hidden work would seem to have died, because its PIDs mean nothing here.
        if row.state is not RowState.RESERVED and not is_hidden:
            work = engine.reattach(work_ref(row))
        if work is None:
            loss = _mark_lost(row, engine, host, is_hidden=is_hidden)
            commands.append((_key(row), loss))
            log = _log.debug if row.offered else _log.warning  # most offers have no attempt to lose
            log("attempt_lost", run_id=binding.run_id, attempt=binding.attempt, evidence=loss.evidence)
            continue
        resumed.append((row, work))
        if row.receipt is None and work.receipt is not None:
            # The crash came between the launch and the commit of its receipt.
            commands.append((_key(row), StoreReceipt(work.receipt)))
        _log.info("attempt_resumed", run_id=binding.run_id, attempt=binding.attempt)
    return resumed, commands


def _mark_lost(row: LedgerRow, engine: HostEngine, host: Host | None, *, is_hidden: bool) -> MarkLost:
    """Return the command that marks an earlier incarnation's row lost, with a proof of stop if there is one."""
    loss = _describe_loss(row, engine, is_hidden=is_hidden)
    if row.kind in _ENDS_WITH_WORKER:
        # This process holds the ledger's lock, so the worker that was sending the request has stopped.
        return replace(_mark_stopped(_SENDER_EXITED, loss.evidence), never_launched=loss.never_launched)
    proof = _proof_of_stop(row, engine, host)
    if proof is not None:
        return replace(_mark_stopped(proof, loss.evidence), never_launched=loss.never_launched)
    evidence = loss.evidence + _cgroup_note(row, engine, host)
    if not loss.quiet and _ran_in_this_container(row, host):
        evidence += _NAMESPACE_NOT_CLEAR
    # An engine sets `quiet` only for an in-process task without a receipt. Tasks are called only once that is durable.
    return replace(loss, evidence=evidence)


def _mark_stopped(proof: str, earlier_evidence: str) -> MarkLost:
    """Return the command that records a proof of stop. The row stays lost: the work may still have had its effect."""
    return MarkLost(f"{proof}; before that: {earlier_evidence}", quiet=True)


def _describe_loss(row: LedgerRow, engine: Engine, *, is_hidden: bool) -> MarkLost:
    """Return a `MarkLost` that gives the operator the row's last recorded step, and what the engine sees now."""
    if row.state is RowState.RESERVED:
        # A launch waits until the row is durably consumed, so no crash leaves launched work in this state.
        # Even so, the cluster records NotLaunched only if it granted no permit, and otherwise Unknown.
        # The exit lets idempotent work be retried. It needs no process lock: the earlier incarnation has lost the
        # ledger, without which it cannot launch.
        return MarkLost(
            "reserved_only: this ledger never consumed the permit, so the worker never launched the job;"
            " the process that reserved it has exited",
            process_exited=True,
            never_launched=True,
        )

    # The engine is not asked about hidden work, where finding no process would mislead.
    if not is_hidden:
        liveness = engine.check_liveness(work_ref(row))
    elif row.host is not None and row.host.container is not None:
        liveness = _IN_ANOTHER_CONTAINER
    else:
        liveness = _OUTSIDE_CONTAINER

    if row.receipt is not None:
        phase = "observer_lost: the job was launched, and the worker monitoring it exited"
    elif liveness.quiet:
        phase = "consumed_without_receipt"  # the engine has a proof, which `liveness.description` gives
    else:
        phase = "consumed_without_receipt: it may or may not have been launched"
    if row.stop_noted_ms is not None:
        phase += "; a stop had been requested"
    evidence = f"{phase}; {liveness.description}"
    return MarkLost(
        evidence,
        alive=liveness.alive,
        quiet=liveness.quiet,
        process_exited=_has_exited(row, engine),
        never_launched=row.receipt is None and liveness.quiet,
    )


def _has_exited(row: LedgerRow, engine: Engine) -> bool:
    """Return whether the work's main process has definitely exited, and the engine finds no other process of it.

    That is no proof of stop, because a subprocess may survive unseen. It only lets idempotent work be retried.
    """
    ref = work_ref(row)
    if not isinstance(engine, ExitWitness) or not engine.has_main_process_exited(ref):
        return False
    # The scan comes second, so that the main process cannot start another one after it.
    return not engine.check_liveness(ref).alive


def _is_in_another_container(row: LedgerRow, host: Host | None) -> bool:
    """Return whether a command ran in another container of this boot, so that its PIDs mean nothing here.

    Unlike `_is_hidden`, this function compares only the recorded hosts, and does not look for the work or its result.
    """
    if row.kind != "command" or row.host is None or host is None:  # an isolated task is stored as a command too
        return False
    if row.host.boot != host.boot:
        return False  # containers are comparable only within one boot
    if row.host.container is None:
        return False
    if host.container is None:
        return True  # the host sees the container's processes, but under other PIDs
    return not row.host.container.shares_namespace_with(host.container)


def _ran_in_this_container(row: LedgerRow, host: Host | None) -> bool:
    """Return whether a command or task ran in the PID namespace of this worker's container."""
    if row.kind not in _RUNS_ON_HOST or row.host is None or host is None:
        return False
    earlier, current = row.host.container, host.container
    if earlier is None or current is None:
        return False
    return host.boot == row.host.boot and earlier.shares_namespace_with(current)


def _is_hidden(row: LedgerRow, engine: HostEngine, host: Host | None) -> bool:
    """Return whether a command has no result, and may still be running where this worker cannot see its processes.

    Such work is not reattached, because it would seem to have died. Work of another boot needs no such protection: the
    engine reattaches to it only if it has finished.
    """
    if row.kind != "command" or row.host is None or host is None:  # an isolated task is stored as a command too
        return False
    if row.host.boot != host.boot:
        return False  # containers are comparable only within one boot
    if row.host.container is None and host.container is not None:
        # The command ran on the host, or under a release that recorded no container. It counts as being in this
        # container only if the engine reports it as alive.
        is_elsewhere = not engine.check_liveness(work_ref(row)).alive
    else:
        is_elsewhere = _is_in_another_container(row, host)
    # A finished command leaves its result in the data directory, where any container can read it.
    return is_elsewhere and engine.late_outcome(work_ref(row)) is None


def may_run_unseen(row: LedgerRow, engine: HostEngine, host: Host, *, sees_pods: bool) -> bool:
    """Return whether recovery here would mark work lost that another worker on this volume may be able to observe.

    The caller then gives that worker time to take the ledger first, which avoids a needless Unknown.
    """
    if row.state not in {RowState.CONSUMED, RowState.ACCEPTED}:
        return False
    if row.kind == "pod":
        return not sees_pods
    # Work that has provably stopped leaves nothing for another worker to observe.
    return _is_hidden(row, engine, host) and _proof_of_stop(row, engine, host) is None


def has_only_stop_proof(row: LedgerRow) -> bool:
    """Return whether a lost attempt has provably stopped without a result.

    The schedule's `on_unknown` may keep the attempt Unknown despite the proof. If the run is cancelled later, this
    ledger must repeat the proof to confirm the stop, so other instances keep polling for an unused ledger that has one.
    """
    if row.kind in _ENDS_WITH_WORKER:
        return False  # a webhook is never Unknown: it is sent again
    return row.quiet and row.outcome is None


def stuck_tasks(rows: Iterable[LedgerRow], incarnation: str) -> list[Key]:
    """Return an incarnation's in-process tasks that may still be running, for its shutdown to kill and report."""
    keys: list[Key] = []
    for row in rows:
        # Killing this process's threads proves nothing about other work, or about what an earlier process left behind.
        if row.kind != "task" or row.binding.incarnation != incarnation:
            continue
        if row.receipt is None:
            continue  # a task is called only after its receipt is stored
        has_stopped = row.outcome is not None or row.quiet
        if not has_stopped:
            keys.append(_key(row))
    return list(dict.fromkeys(keys))  # without duplicates: callers list a row twice if it is both lost and unanswered


def interrupt_tasks(
    keys: Iterable[Key],
    now_ms: int,
    evidence: str = TASK_ENDED,
    *,
    returned: Collection[Key] = (),
    raised: Collection[Key] = (),
) -> list[tuple[Key, StoreOutcome | MarkLost]]:
    """Return the commands that record `stuck_tasks` as interrupted: stopped, but neither succeeded nor failed.

    Each command is a proof of stop. The caller (`process/stuck_tasks.py`) has already destroyed the tasks' threads with
    execve(2) or SIGKILL, and confirmed that their processes are gone. A lost row denies the command while its last report
    is unacknowledged, so the caller sends that report and tries again.

    Args:
        returned: those whose function had returned, so that they may be complete.
        raised: those whose function had raised. What their other work did is unknown, so they are not retried.
    """
    outcome = Outcome(
        succeeded=False,
        reason=INTERRUPTED,
        exit_code=None,
        ended_ms=now_ms,
        evidence=evidence,
        before_stop=True,  # the shutdown ended the tasks, not a cancellation
        result=RESULTS[Ending.NO_RESULT],
        stop_cause=StopCause.SHUTDOWN.value,
    )
    after_return = replace(
        outcome, evidence=_LEFTOVERS_ENDED.format("returned"), result=RESULTS[Ending.SUCCESS_AFTER_STOP]
    )
    after_raise = replace(outcome, evidence=_LEFTOVERS_ENDED.format("raised"))
    finished = dict.fromkeys(returned, after_return) | dict.fromkeys(raised, after_raise)
    return [(key, outcome_command(finished.get(key, outcome))) for key in keys]


def recheck_lost(
    row: LedgerRow,
    engine: HostEngine,
    host: Host | None = None,
    *,
    scan_processes: bool = False,
    shared_proof: str | None = None,
) -> StoreOutcome | MarkLost | None:
    """Recheck a lost attempt; return the command that records the strongest new evidence, if there is any.

    Callers skip a row that has an outcome, whose interruption could otherwise be reported again at every check. The
    ledger denies the command while the row's last report is unacknowledged.

    Args:
        scan_processes: also scan all processes for survivors, which is slow.
        shared_proof: another instance's proof that the container of the row's worker has ended. The caller looks it up
            by `row.host`, and that instance got it from `proof_of_container_end`, within the same boot.
    """
    if row.quiet and row.kind == "pod":
        return None  # the proof came from the pod's final status, so no result can follow
    # A result comes first, even after a proof of stop, which does not say whether the work succeeded.
    outcome = engine.late_outcome(work_ref(row))
    if outcome is not None:
        return outcome_command(outcome)
    if row.quiet:
        return None  # weaker evidence must not replace a proof

    # A survivor outside an empty cgroup would cause a scan at every check, so such a row waits for `scan_processes`.
    may_scan = scan_processes or not row.alive
    proof = _proof_of_stop(row, engine, host, may_scan=may_scan)
    if proof is not None:
        return _mark_stopped(proof, row.evidence)
    # The end of the worker's container stops neither a pod nor a remote job.
    if shared_proof is not None and row.kind in _RUNS_ON_HOST:
        proof = f"another instance confirms that {shared_proof}, so the job is not running and cannot start"
        return _mark_stopped(proof, row.evidence)
    return _recheck_processes(row, engine, host, scan_processes=scan_processes)


def _recheck_processes(
    row: LedgerRow, engine: HostEngine, host: Host | None, *, scan_processes: bool
) -> MarkLost | None:
    """Return the command that records the exit of the main process, or else any change of `alive`.

    The command is no proof of stop. The caller excludes quiet rows.
    """
    update = _recheck_liveness(row, engine, host, scan_processes=scan_processes)
    # A command's survivor would cause a scan at every check. An in-process task's check has no scan.
    awaits_scan = row.kind == "command" and row.alive and not scan_processes
    if row.process_exited or awaits_scan or not _has_exited(row, engine):
        return update
    evidence = f"{_PROCESS_EXITED}; before that: {row.evidence}" if update is None else update.evidence
    return MarkLost(evidence, process_exited=True)


def _recheck_liveness(
    row: LedgerRow, engine: HostEngine, host: Host | None, *, scan_processes: bool
) -> MarkLost | None:
    """Return the command that updates a lost row's `alive`, if the engine now reports otherwise.

    The command is never a proof of stop: clearing `alive` only stops the row from blocking an operator's attestation.
    The caller excludes quiet rows, whose proof the command would erase.
    """
    if row.kind == "pod":
        # `alive` can change either way: a pod may be found running again after an outage of the Kubernetes API.
        liveness = engine.check_liveness(work_ref(row))
        if liveness.alive == row.alive:
            return None
        return MarkLost(liveness.description, alive=liveness.alive)

    if not row.alive or not scan_processes:
        return None
    if _is_in_another_container(row, host):
        return None  # a scan from here would miss the survivors, and report that they have exited
    liveness = engine.check_liveness(work_ref(row))
    if liveness.alive:
        return None
    note = _cgroup_note(row, engine, host)
    return MarkLost(f"the surviving processes have exited; {liveness.description}{note}")


def recheck_on_host(
    rows: Iterable[LedgerRow], engine: HostEngine, host: Host | None
) -> list[tuple[Key, StoreOutcome | MarkLost]]:
    """Apply `recheck_lost`, with scans, to the commands and tasks among an exited instance's lost `rows`."""
    commands = []
    for row in rows:
        if row.kind not in _RUNS_ON_HOST:
            continue  # this worker may have no access to a pod or remote job, and would report it as gone
        if row.answer is None:
            continue  # the ledger denies new evidence until the previous report is acknowledged
        if row.outcome is not None:
            continue  # the work was interrupted, and there is nothing more to learn
        command = recheck_lost(row, engine, host, scan_processes=True)
        if command is not None:
            commands.append((_key(row), command))
    return commands


def _proof_of_stop(row: LedgerRow, engine: HostEngine, host: Host | None, *, may_scan: bool = True) -> str | None:
    """Describe what proves that an attempt stopped for good: a reboot, its container's end or an empty cgroup.

    Args:
        may_scan: allow the slow scan of all processes, without which an empty cgroup is no proof.
    """
    if host is None or row.host is None:
        return None
    if row.kind not in _RUNS_ON_HOST:
        return None  # a pod or remote job survives all three
    if host.was_rebooted_since(row.host):
        return _REBOOTED

    # No process can leave its container. The engine must confirm the end, because a free ledger lock shows only that
    # the worker has exited. If both workers ran in one container, the engine confirms instead that no process of the
    # earlier worker can be left.
    is_same_boot = row.host.boot == host.boot  # containers are comparable only within one boot
    is_other_process = row.host != host  # in a container, a `Host` includes the worker's start time
    if is_same_boot and is_other_process and row.host.container and host.container:
        container_end = engine.proof_of_container_end(row.host.container, host.container)
        if container_end:
            return f"{container_end}, so the job is not running and cannot start"

    # A job that is not confined can leave its cgroup, for example with `sudo -i`.
    if row.host.is_confined and may_scan and _is_earlier_cgroup_empty(row, engine, host):
        # A process of the job that is found anyway outweighs the empty cgroup.
        has_survivor = engine.check_liveness(work_ref(row)).alive
        if not has_survivor:
            return _CGROUP_EMPTY
    return None


def _is_earlier_cgroup_empty(row: LedgerRow, engine: HostEngine, host: Host | None) -> bool:
    """Return whether the kernel confirms that the cgroup of the incarnation which launched the work has no process.

    An empty cgroup alone is no proof of stop, because a process may have left it. `_proof_of_stop` decides.
    """
    if host is None or row.host is None or row.kind not in _RUNS_ON_HOST:
        return False
    if row.host.boot != host.boot:
        return False  # the disk may come from another machine, whose cgroups this kernel does not know
    cgroup = row.host.cgroup
    if cgroup is None:
        return False
    if cgroup == host.cgroup:
        return False  # this worker is in that cgroup
    return engine.is_cgroup_empty(cgroup)


def _cgroup_note(row: LedgerRow, engine: HostEngine, host: Host | None) -> str:
    """Return a note for the operator if the attempt's cgroup is empty but proves no stop; otherwise ""."""
    return _CGROUP_EMPTY_WITHOUT_PROOF if _is_earlier_cgroup_empty(row, engine, host) else ""


def _key(row: LedgerRow) -> Key:
    return row.binding.run_id, row.binding.attempt


def work_ref(row: LedgerRow) -> WorkRef:
    """Extract the fields that an engine needs to find a row's work. A launch would also need a capability.

    An attempt launches at most once, so its run ID and number identify the work even without an execution ID.
    """
    return WorkRef(
        run_id=row.binding.run_id,
        attempt=row.binding.attempt,
        execution_id=row.receipt.execution_id if row.receipt is not None else None,
        kind=ISOLATED_TASK if row.isolated_task else row.kind,  # it is stored as a command, but has its own engine
        claim=row.claim,
        consumed_ms=row.consumed_ms,
        stop_requested=row.stop_noted_ms is not None,
        process_lock=row.receipt.process_lock if row.receipt is not None else "",
        pid_namespace=row.receipt.pid_namespace if row.receipt is not None else "",
    )
