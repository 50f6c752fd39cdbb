"""The command engine: runs argv under a keeper process, without a shell."""

import asyncio
import os
import pwd
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from signal import SIGKILL, SIGTERM
from typing import Final, Self
from weakref import WeakValueDictionary

from fencepost.log import get_logger
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import (
    Liveness,
    OutcomeUnknown,
    Refused,
    SubmissionUnknown,
    TemporarilyRefused,
    WorkRef,
)
from fencepost.worker.engine.commands.keeper_pool import Keeper, KeeperPool
from fencepost.worker.engine.commands.leftovers import leftover_warning
from fencepost.worker.engine.commands.pipefail import PipefailShell, with_pipefail
from fencepost.worker.engine.commands.record import MAX_JOB_BYTES, Job, Limits, Record
from fencepost.worker.engine.disk_space import DiskSpace
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.cgroup import is_empty
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.linux.pid_namespace import proof_of_end
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.output import not_stored_warning
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.engine.shifted_time import scheduled_local_time, shifted_local_time
from fencepost.worker.outcome import Outcome, Receipt, refused_outcome
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import BACKGROUND, Claim, CommandTarget, SecretName, StreamName
from fencepost.worker.protocol.targets import UNPRIVILEGED

INHERITED_VARIABLES: Final = ("PATH", "HOME", "LANG", "TZ")
_CRON_DEFAULTS: Final = {"PATH": "/usr/bin:/bin", "SHELL": "/bin/sh"}
_IDENTITY: Final = ("HOME", "USER", "LOGNAME")
_SCAN_INTERVAL_S: Final = 0.25
_START_TIMEOUT_S: Final = 10.0  # how long to retry a start while the host is out of resources
_RETRY_S: Final = 0.25
_STOP_CAUSES: Final[Mapping[str | None, StopCause]] = {"stopped": StopCause.CANCEL, "timed_out": StopCause.TIMEOUT}
_OUT_OF_MEMORY: Final = "it probably ran out of memory: it died of SIGKILL when the kernel's out-of-memory killer killed a process in its cgroup"
_SHUTDOWN_EVIDENCE: Final[Mapping[str | None, str]] = {
    "stopped": "stopped by a shutdown of its host or container: it was still running when the worker had to stop",
    "exited": "stopped by the init system with SIGTERM, as at a shutdown of its host",
}

_log = get_logger("worker.engine")


class CommandEngine:
    """Starts commands on this host, each under a keeper. Implements `base.HostEngine`.

    A context manager that needs a running event loop. Commands keep running after it exits, for the next incarnation to
    reattach to.
    """

    def __init__(
        self,
        data_dir: Path,
        *,
        host_env: Mapping[str, str],
        clock: Clock,
        secrets: SecretFiles,
        limits: Limits | None = None,
        users: Collection[str] = (),
        default_user: str | None = None,
        pipefail_shell: PipefailShell | None = None,
    ) -> None:
        """Store output and keeper records under `data_dir`.

        Args:
            host_env: the worker's environment; commands inherit only `INHERITED_VARIABLES` and the locale.
            users: the other users that a command may run as.
            default_user: the user of commands that name none; None for the worker's own.
        """
        self._users, self._default_user = frozenset(users), default_user
        self._pipefail_shell = pipefail_shell
        self._secrets = secrets
        self._output = OutputFolder(data_dir / "output")
        self._disk = DiskSpace(data_dir)
        self._host_env = frozendict(_default_environment(host_env))
        self._clock = clock
        self._limits = limits if limits is not None else Limits()
        self._boot = host.boot_id()
        self._keepers = KeeperPool(data_dir / "keepers", self._limits)
        self._observed = WeakValueDictionary[tuple[str, int], CommandWork]()

    def __enter__(self) -> Self:
        """Start the pool of supervisor processes (keepers), logging a warning if the kernel lacks pidfds."""
        if not host.IS_LINUX:  # commands run only on Linux
            return self
        if not host.has_pidfd():
            _log.warning("pidfd_unavailable", effect="commands are signalled by PID", needs="Linux 5.3 or later")
        self._keepers.__enter__()
        return self

    def __exit__(self, *_: object) -> None:
        """Close the keeper pool. Running commands continue."""
        self._keepers.__exit__()

    def load_records(self) -> None:
        """Prepare to follow earlier commands without launching any, instead of entering the engine. Raises OSError."""
        self._keepers.load_records()

    def start_task_server(self, argv: Sequence[str], env: Mapping[str, str]) -> None:
        """Start the fork server of isolated tasks' keepers."""
        self._keepers.start_task_server(argv, env)

    async def submit(self, capability: LaunchCapability, claim: Claim, *, is_task: bool = False) -> CommandWork:
        """Spend the capability and start the command, retrying temporary refusals briefly (see `base.Engine`).

        With `is_task`, it goes to the task server and runs as the worker's own user, whose files it needs.
        """
        key = (claim.binding.run_id, claim.binding.attempt)
        token = capability.spend(*key)
        until_s = min(capability.expires_at_s, self._clock.mono_s() + _START_TIMEOUT_S)
        default_user = None if is_task else self._default_user
        job = self._encode_job(claim, token, default_user, expires_at_s=capability.expires_at_s)
        while True:
            try:
                return await self._start(key, job, is_task=is_task)
            except TemporarilyRefused:
                if self._clock.mono_s() + _RETRY_S >= until_s:
                    raise
            await asyncio.sleep(_RETRY_S)

    def _encode_job(self, claim: Claim, token: int, default_user: str | None, *, expires_at_s: float) -> bytes:
        """Resolve a claim's environment and secrets and encode the `Job` for a keeper. Raises Refused.

        A job is refused for an unusable secret, a user that is not allowed, a missing shell, or a size over `MAX_JOB_BYTES`.
        """
        binding, target = claim.binding, claim.target
        assert isinstance(target, CommandTarget), "engines get targets of their kind"
        if target.user is not None and target.user not in self._users:
            raise Refused(f"user {target.user} is not allowed on this worker; add it to `users` in worker.toml")
        user = default_user if target.user in {None, UNPRIVILEGED} else target.user
        job_env = {name: self._secrets.resolve(binding.namespace, value) for name, value in target.env.items()}
        identity = attempt_environment(claim, token)
        job = Job(
            run_id=binding.run_id,
            attempt=binding.attempt,
            argv=with_pipefail(target.argv, self._pipefail_shell) if target.pipefail else list(target.argv),
            env={**_merge_environment(self._host_env, job_env, user), **identity},
            cwd=target.cwd,
            timeout_s=target.timeout_ms / 1000 if target.timeout_ms is not None else None,
            output=str(self._output.directory(binding.run_id, binding.attempt)),
            started_ms=self._clock.wall_ms(),
            begin_by_s=expires_at_s,
            user=user,
            umask=None if target.umask is None else int(target.umask, 8),
            nofile=target.nofile,
            memory_bytes=None if target.memory_mib is None else target.memory_mib << 20,
            cpu_s=target.cpu_s,
            secret_variables=[name for name in job_env.keys() - identity if isinstance(target.env[name], SecretName)],
        ).encoded()
        if len(job) > MAX_JOB_BYTES:
            raise Refused(f"argv and environment are too long: {len(job)} bytes, limit {MAX_JOB_BYTES}")
        return job

    async def _start(self, key: tuple[str, int], job: bytes, *, is_task: bool) -> CommandWork:
        """Try once to start the job under a keeper; raise Refused or TemporarilyRefused if it did not start.

        If the keeper dies during the start, kill the job's processes and raise SubmissionUnknown.
        """
        try:
            keeper = await self._keepers.assign(job, is_task=is_task)
        except OSError as fault:
            raise TemporarilyRefused(f"cannot create a supervisor process: {fault.strerror}") from fault
        record = await keeper.next_record()
        if record is not None and record.state == "running":
            self._observed[key] = work = CommandWork(keeper, record, self._limits)
            return work
        has_begun = record is None and keeper.may_have_started(*key)
        keeper.release()
        if has_begun:
            await _kill_orphans(*key, self._limits)
            raise SubmissionUnknown("the supervisor died while starting the command: it may have run")
        if record is None:
            raise TemporarilyRefused("the supervisor died before starting the command")
        raise (TemporarilyRefused if record.not_now else Refused)(record.why)

    def has_disk_space(self) -> bool:
        """Return whether the data directory has enough free space for more work, and log when that changes."""
        return self._disk.is_sufficient()

    def read_output(
        self, run_id: str, attempt: int, stream: StreamName, offset: int, max_bytes: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return the start offset and data of stored output from `offset` on or, with `back`, before it."""
        read = self._output.read_backward if back else self._output.read
        return read(run_id, attempt, stream, offset, max_bytes)

    def output_loss(self, run_id: str, attempt: int) -> str:
        """Return why a running command's output is not being stored (see `base.HostEngine`)."""
        if (work := self._observed.get((run_id, attempt))) is not None:
            return work.output_loss
        record = self._keepers.detached_record(run_id, attempt)
        return "" if record is None else not_stored_warning(record.output_error)

    def delete_files(self, run_id: str, attempt: int) -> None:
        """Delete an attempt's output and keeper record."""
        self._output.delete(run_id, attempt)
        self._keepers.delete_record(run_id, attempt)

    def reattach(self, ref: WorkRef) -> CommandWork | None:
        """Adopt an earlier incarnation's command; None if it has no record or was interrupted by a reboot."""
        record = self._keepers.detached_record(ref.run_id, ref.attempt)
        if record is None or (record.boot != self._boot and not record.is_final):
            return None
        keeper = self._keepers.adopt(record)
        return CommandWork(keeper, record, self._limits, is_cancelled=ref.stop_requested)

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        """Return the outcome of an attempt that was reported as unknown, if its keeper has since recorded one."""
        record = self.late_record(ref)
        return None if record is None else command_outcome(record)

    def late_record(self, ref: WorkRef) -> Record | None:
        """Return the final record behind `late_outcome`, if there is one."""
        record = self._keepers.detached_record(ref.run_id, ref.attempt)
        if record is None or not record.is_final:
            return None
        return _attribute_stop(record, is_cancelled=ref.stop_requested)

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        """Describe the proof that an earlier incarnation's container has exited, if there is one."""
        return proof_of_end(earlier, current)

    def is_cgroup_empty(self, cgroup: str) -> bool:
        """Return whether an earlier incarnation's cgroup provably has no processes."""
        return is_empty(cgroup)

    def may_have_result(self, ref: WorkRef) -> bool:
        """Return whether lost work's keeper has recorded a result, or still may."""
        return self._keepers.may_have_result(ref.run_id, ref.attempt)

    def has_main_process_exited(self, ref: WorkRef) -> bool:
        """Look for the command's PID and start time (see `base.ExitWitness`).

        A lock cannot serve here, because a command may close the files that it inherits.
        """
        if ref.execution_id is None or self.may_have_result(ref):
            return False
        boot, pid, started = ref.execution_id.split("/")
        return boot == self._boot and host.is_exit_confirmed((int(pid), int(started)), ref.pid_namespace)

    def check_liveness(self, ref: WorkRef) -> Liveness:
        """Scan /proc for an attempt's surviving processes and describe them. A failed scan counts as alive."""
        try:
            return self._scan_for_survivors(ref)
        except OSError as fault:
            return Liveness(f"processes could not be listed ({fault.strerror}), so the job may be running", alive=True)

    def _scan_for_survivors(self, ref: WorkRef) -> Liveness:
        """Describe the processes related to an attempt's keeper, command or environment. Raises OSError."""
        record = self._keepers.detached_record(ref.run_id, ref.attempt)
        keeper = record.keeper if record is not None and record.boot == self._boot else None
        if ref.execution_id is None:
            return _describe_survivors(host.find_related(ref.run_id, ref.attempt, keeper=keeper, leader=None))
        boot, pid, started = ref.execution_id.split("/")
        if boot != self._boot:
            return Liveness("the host was restarted (its boot ID changed), so the job is not running", alive=False)
        alive = host.find_related(ref.run_id, ref.attempt, keeper=keeper, leader=(int(pid), int(started)))
        prefix = f"it was process {pid}; "
        if host.read_process(int(pid)) is not None:
            return _describe_survivors(alive, prefix=prefix)
        certain = host.find_related(ref.run_id, ref.attempt, keeper=keeper, leader=None)
        known = {each.key for each in certain}
        return _describe_survivors(certain, [each for each in alive if each.key not in known], prefix)


class CommandWork:
    """A handle to stop or await a command through its keeper, whichever incarnation started it (`base.Work`)."""

    def __init__(self, keeper: Keeper, record: Record, limits: Limits, *, is_cancelled: bool = False) -> None:
        self._is_cancelled = is_cancelled
        self._keeper = keeper
        self._record = record
        self._limits = limits
        self._is_released = False
        self.output_loss = ""

    @property
    def receipt(self) -> Receipt | None:
        """The command's boot ID, PID and start time; None if its record has no process."""
        if self._record.command is None:
            return None
        pid, ticks = self._record.command
        execution_id = f"{self._record.boot}/{pid}/{ticks}"
        return Receipt(execution_id, self._record.started_ms, pid_namespace=self._record.pid_namespace)

    def stop(self) -> None:
        """Stop the command because its run was cancelled."""
        self._is_cancelled = True
        self._signal_keeper()

    def interrupt(self) -> None:
        """Stop the command because its host is shutting down (see `base.InterruptibleWork`)."""
        self._signal_keeper()

    def kill(self) -> None:
        """Kill the process tree now (see `base.KillableWork`). The keeper still confirms that it is gone."""
        for each in () if self._is_released else host.descendants(self._record.keeper):
            host.kill_with_group(each.key)

    def _signal_keeper(self) -> None:
        """Ask the keeper to terminate the process tree. Ignored after `release`, when it may run another command.

        If the signal cannot be sent, it is retried in the background.
        """
        if not self._is_released and not self._keeper.stop():
            asyncio.get_running_loop().call_later(_RETRY_S, self._signal_keeper)

    async def observe(self) -> Outcome:
        """Wait for the outcome; raises as `final_record`."""
        return command_outcome(await self.final_record())

    async def final_record(self) -> Record:
        """Wait for the keeper's final record; raise OutcomeUnknown if the keeper dies or cannot confirm termination.

        If the keeper dies, the job's processes are killed first.
        """
        while (record := await self._keeper.next_record()) is not None:
            if record.output_error and not self.output_loss:
                self.output_loss = not_stored_warning(record.output_error)
                _log.warning("output_not_stored", run_id=record.run_id, attempt=record.attempt, why=record.output_error)
            if record.is_final or record.trouble:
                break
        if record is None:
            await _kill_orphans(self._record.run_id, self._record.attempt, self._limits)
            raise OutcomeUnknown(
                f"the supervisor (pid {self._record.keeper[0]}) died. The worker terminated the job processes it found;"
                " any that cleared their environment may still be running",
                # Left to a recheck, idempotent work would first become Unknown, and page.
                process_exited=_has_left_no_process(self._record),
            )
        if record.trouble:
            raise OutcomeUnknown(record.trouble, alive=record.alive)
        return _attribute_stop(record, is_cancelled=self._is_cancelled)

    def release(self) -> None:
        """Release the keeper for reuse or cleanup; later `stop` calls do nothing."""
        self._is_released = True
        self._keeper.release()


async def _kill_orphans(run_id: str, attempt: int, limits: Limits) -> None:
    """Terminate the known processes of an attempt whose keeper died; they have no timeout or output reader left.

    Sends SIGTERM, then SIGKILL after the grace period, and gives up silently after `limits.kill_s` more.
    """
    loop = asyncio.get_running_loop()
    kill_at_s = loop.time() + limits.stop_grace_s
    alive = host.find_by_environment(run_id, attempt)
    for each in alive:
        host.send_signal(each.key, SIGTERM)
    while alive and loop.time() < kill_at_s + limits.kill_s:
        await asyncio.sleep(_SCAN_INTERVAL_S)
        alive = host.find_by_environment(run_id, attempt)
        for each in alive if loop.time() >= kill_at_s else ():
            host.send_signal(each.key, SIGKILL)


def _has_left_no_process(record: Record) -> bool:
    """Return whether a command of this boot has definitely exited, and a scan finds no other process of it."""
    if record.command is None or not host.is_exit_confirmed(record.command, record.pid_namespace):
        return False
    try:
        return not host.find_related(record.run_id, record.attempt, keeper=None, leader=record.command)
    except OSError:
        return False


def _attribute_stop(record: Record, *, is_cancelled: bool) -> Record:
    """Mark a stop request that was not a cancellation as a shutdown.

    A keeper cannot tell them apart. A later incarnation can, because a cancellation is in the ledger before it is sent.
    """
    return replace(record, shutdown=True) if record.cause == "stopped" and not is_cancelled else record


def stop_cause(record: Record) -> StopCause | None:
    """Return what asked the command to stop, if anything did."""
    return StopCause.SHUTDOWN if record.shutdown else _STOP_CAUSES.get(record.cause)


def command_outcome(record: Record) -> Outcome:
    """Convert a keeper's final record, possibly a refusal."""
    if record.state == "refused":
        return refused_outcome(record.why, record.started_ms, job_at_fault=not record.not_now)
    cause = stop_cause(record)
    has_lost_work = record.ended > 0
    unstopped = Ending.UNFINISHED if has_lost_work else Ending.COMPLETED
    success = unstopped if cause is None else Ending.SUCCESS_AFTER_STOP
    output_loss = not_stored_warning(record.output_error)
    shutdown = _SHUTDOWN_EVIDENCE[record.cause] if record.shutdown else ""
    memory = _OUT_OF_MEMORY if record.out_of_memory else ""
    observed = Outcome(
        succeeded=False,
        reason="exit",
        exit_code=record.exit_code,
        ended_ms=record.ended_ms,
        tail=record.tail,
        evidence="; ".join(filter(None, (shutdown, memory, leftover_warning(record), output_loss))),
        output_sizes=record.output_sizes,
        output_loss=output_loss,
        killed_processes=record.ended,
        stop_cause=BACKGROUND if has_lost_work else None,
    )
    return apply_verdict(observed, "command", success if record.exit_code == 0 else Ending.FAILED, cause)


def _default_environment(host_env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that cron would set, and the worker's search path, home, locale and time zone."""
    defaults = dict(_CRON_DEFAULTS)
    with suppress(KeyError):  # a container may run under a UID that has no passwd entry
        account = pwd.getpwuid(os.geteuid())
        defaults |= {"HOME": account.pw_dir, "USER": account.pw_name, "LOGNAME": account.pw_name}
    inherited = {
        name: value for name, value in host_env.items() if name in INHERITED_VARIABLES or _overrides_lang(name)
    }
    if inherited.get("LC_CTYPE") == "C.UTF-8" and b"LC_CTYPE=C.UTF-8" not in host.initial_environment(os.getpid()):
        del inherited["LC_CTYPE"]  # set by Python (PEP 538), not by the operator
    return defaults | inherited


def _merge_environment(defaults: Mapping[str, str], job_env: Mapping[str, str], user: str | None) -> dict[str, str]:
    """Return the schedule's variables plus the defaults that do not contradict them.

    A `user` drops the worker's account variables. Locale defaults that would override the job's are dropped too.
    """
    dropped = set(_IDENTITY if user is not None else ())  # the keeper looks up the other user's
    if "LANG" in job_env:
        dropped.update(filter(_overrides_lang, defaults))
    elif any(name.startswith("LC_") for name in job_env):
        dropped.add("LC_ALL")
    return {**{name: value for name, value in defaults.items() if name not in dropped}, **job_env}


def _overrides_lang(name: str) -> bool:
    """Return whether the environment variable `name` takes precedence over LANG."""
    return name == "LANGUAGE" or name.startswith("LC_")


def attempt_environment(claim: Claim, token: int) -> dict[str, str]:
    """Return the FENCEPOST_* variables that identify the attempt. A schedule cannot override them."""
    binding = claim.binding
    variables = {
        "FENCEPOST_NAMESPACE": binding.namespace,  # The schedule's namespace.
        "FENCEPOST_SCHEDULE": claim.schedule,  # The schedule's name.
        "FENCEPOST_SCHEDULE_ID": binding.schedule_id,  # The schedule's ID.
        "FENCEPOST_SCHEDULED_FOR": claim.scheduled_for,  # The scheduled time in UTC, in RFC 3339.
        "FENCEPOST_RUN_ID": binding.run_id,  # The run ID.
        "FENCEPOST_ATTEMPT": str(binding.attempt),  # The attempt's number.
        "FENCEPOST_FENCING_TOKEN": str(token),  # A number that increases with every permit to launch an attempt.
        "FENCEPOST_IDEMPOTENCY_KEY": claim.idempotency_key,  # The same for every attempt of a run. Pass it to other systems, so that they can drop duplicates.
    }
    if local_time := scheduled_local_time(claim):
        # The scheduled time in the schedule's zone, such as `2026-07-02T00:30:00+01:00`. Unset if the local time is unknown.
        variables["FENCEPOST_SCHEDULED_FOR_LOCAL"] = local_time.isoformat()
        # The local time to which `shift` moved the run. If it was not moved, the same as `FENCEPOST_SCHEDULED_FOR_LOCAL`.
        variables["FENCEPOST_SHIFTED_TO"] = (shifted_local_time(claim) or local_time).isoformat()
    return variables


def _describe_survivors(
    alive: Sequence[host.Process], uncertain: Sequence[host.Process] = (), prefix: str = ""
) -> Liveness:
    """Describe the surviving processes. Those in `uncertain` may be unrelated, but count as alive."""
    if not alive and not uncertain:
        gone = "no process of the job was found by parent, session, group or environment; its result is unknown"
        return Liveness(prefix + gone, alive=False)
    parts = [f"process(es) {host.format_pids(alive)}"] if alive else []
    if uncertain:
        pids = host.format_pids(uncertain)
        parts.append(f"possibly {pids}, matched only by a session or group ID that may have been reused")
    return Liveness(f"{prefix}alive now: {'; '.join(parts)}", alive=True)
