"""The in-process task engine: calls a Python function once and waits for it and for the work it handed off."""

import asyncio
import contextvars
import os
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from types import FunctionType
from typing import Concatenate, Final

from fencepost.log import get_logger
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import Liveness, StillRunning, TemporarilyRefused, WorkRef
from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.engine.disk_space import DiskSpace
from fencepost.worker.engine.isolation.open_files import flush_at_exit
from fencepost.worker.engine.linux.cgroup import is_empty
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.linux.oom_kills import find_counter
from fencepost.worker.engine.linux.pid_namespace import proof_of_end
from fencepost.worker.engine.linux.process_lock import ProcessLock, has_holder_exited
from fencepost.worker.engine.linux.survived_kills import SurvivedKills
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.python_tasks import django_caches, stuck_code
from fencepost.worker.engine.python_tasks.escaping import escape, one_line
from fencepost.worker.engine.python_tasks.loop_watchdog import LoopWatchdog, Stall
from fencepost.worker.engine.python_tasks.loops import LoopBridge, call_on
from fencepost.worker.engine.python_tasks.running_calls import RunningCalls
from fencepost.worker.engine.python_tasks.signature import Signature
from fencepost.worker.engine.python_tasks.task_attempt import (
    accept_arguments,
    awaited_role,
    build_run,
    log_if_failed,
    task_ending,
    task_outcome,
    with_background_work,
)
from fencepost.worker.engine.python_tasks.task_hooks import call_async, call_blocking, cancel_async, cancel_blocking
from fencepost.worker.engine.python_tasks.task_result import Result, describe_exception
from fencepost.worker.engine.tracked_work import instrumentation
from fencepost.worker.engine.tracked_work.sentinel import Sentinels
from fencepost.worker.engine.tracked_work.subprocess_exits import SubprocessExits
from fencepost.worker.engine.tracked_work.tracking import Role, Tracker
from fencepost.worker.outcome import Outcome, Receipt, refused_outcome
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import Claim, StreamName, TaskTarget, leftover_work
from fencepost.worker.protocol.left_out import MAX_TASKS, BlockedLoop
from fencepost.worker.task import (
    CURRENT_TRACKER,
    Run,
    idempotent_setting,
    isolated_modules,
    registered_hooks,
    stop_request,
)
from fencepost.worker.task_logger import task_logger
from fencepost.worker.task_registrations import log_once
from fencepost.worker.task_warnings import dropped_decorator_error, task_warnings

STOP_GRACE_S: Final = Limits().stop_grace_s
"""How long after a timeout or cancellation leftover asyncio tasks are cancelled; they may have been shielded."""
STOP_DEADLINE_S: Final = STOP_GRACE_S + 30.0
"""How long after a request a stop is unconfirmed. The owner's default for a cancellation is the same."""
LEFTOVERS_AFTER_S: Final = 5.0
"""How long a call waits for tracked work before it reports that to the cluster."""
HELPER_AFTER_S: Final = 300.0
"""How long a success waits for a `Role.POSSIBLE_HELPER`."""
_FIRST_POLL_S: Final = 0.001
_MAX_POLL_S: Final = 0.25
_SIGNAL_POLL_S: Final = 0.1
_NOT_CALLED: Final = "the attempt was stopped, or its permit expired, before the task was called"
_LOOP_BLOCKED: Final = "another task was blocking this worker's event loop"


_log = get_logger("worker.tasks")


class TaskEngine:
    """Calls tasks in this process: implements `base.HostEngine`. Create it inside a running event loop.

    Attributes:
        calls: the calls whose function or tracked work is still running.
        oom_kills: shows the next worker whether this one, and so its calls, ran out of memory.
        process_lock: while it is held, a successor can confirm the exit of this process for the calls that it makes.
        task_loop: runs `async def` tasks. It is the worker's own loop, or that of the main thread.
        withhold_tasks: receives the tasks that cannot start because another blocks their loop, and then None.
    """

    def __init__(
        self,
        tasks: Mapping[str, Signature],
        clock: Clock,
        data_dir: Path,
        sentinels: Sentinels | None = None,
        task_loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        """Install work tracking if there are tasks. `data_dir` holds the ledger. An embedded worker has `sentinels`."""
        self._sentinels = sentinels
        self._tasks = tasks
        self._clock = clock
        self._data_dir = data_dir
        self._disk = DiskSpace(data_dir)
        self.process_lock = ProcessLock(data_dir)
        self.oom_kills = SurvivedKills(data_dir, find_counter())
        self.calls = RunningCalls[Call](clock)
        self._loop = asyncio.get_running_loop()
        self.task_loop = task_loop or self._loop
        self._bridge = LoopBridge(self.task_loop)
        self.withhold_tasks: Callable[[BlockedLoop | None], None] = lambda _loop: None
        self._is_blocked = False
        self._watchdog = LoopWatchdog(self.task_loop, self.calls, self._report_stall)
        for name in tasks:
            for warning in task_warnings(name, resolve_celery=False):
                log_once(warning)
            if (error := dropped_decorator_error(name, resolve_celery=False)) is not None:
                task_logger().error("%s", error)
        if tasks:
            instrumentation.install()
            flush_at_exit()
            django_caches.forget_pools()

    def receipt_in_advance(self, _claim: Claim) -> Receipt:
        """Return the receipt of any call: this process (see `base.ReceiptIssuer`)."""
        return Receipt(f"process {os.getpid()}", self._clock.wall_ms(), self.process_lock.name)

    async def submit(self, capability: LaunchCapability, claim: Claim) -> Call:
        """Prepare a call. `observe` makes it, after the receipt is on disk (see `base.Engine`).

        Spends the capability. Raises Refused for invalid arguments, and TemporarilyRefused if the task cannot start.
        """
        token = capability.spend(claim.binding.run_id, claim.binding.attempt)
        target = claim.target
        assert isinstance(target, TaskTarget), "engines get targets of their kind"
        task = self._tasks.get(target.task)
        if task is None:
            raise TemporarilyRefused(f"task {target.task} is not registered on this worker")
        if task.is_async and self._is_blocked:
            raise TemporarilyRefused(_LOOP_BLOCKED)
        run = build_run(claim, token, self._clock.wall_ms())
        arguments, dropped = accept_arguments(task, target, run)
        if task.is_async:
            self._watchdog.start()
        exits = SubprocessExits(self.calls.is_worker_stopping, self._sentinels, self.calls.count_hangups)
        return Call(
            task.bind(run, arguments),
            run,
            self.calls,
            self._clock,
            Tracker(task.package, exits),
            receipt=self.receipt_in_advance(claim),
            bridge=self._bridge if task.is_async else None,
            timeout_s=None if target.timeout_ms is None else target.timeout_ms / 1000,
            expires_at_s=capability.expires_at_s,
            note=dropped,
            pool=claim.binding.authority,
        )

    def _report_stall(self, stall: Stall | None) -> None:
        """Name the call that blocks the tasks' loop, and have the worker work around it. Runs in the watchdog thread."""
        if stall is not None and stall.checks == 1:
            for call in self.calls.copy():
                call.report_if_blocking(stall)
        if self.task_loop is not self._loop:
            self._loop.call_soon_threadsafe(self._work_around, stall if stall and stall.is_lasting else None)

    def _work_around(self, stall: Stall | None) -> None:
        """Keep calls that would only wait for a blocked loop out of the slots, which other tasks can use."""
        if self._is_blocked != (stall is not None):
            self._is_blocked = stall is not None
            self.withhold_tasks(None if stall is None else self._describe_blocked_loop(stall))
        if stall is not None:
            for call in self.calls.copy():
                call.allow_for(stall)

    def _describe_blocked_loop(self, stall: Stall) -> BlockedLoop:
        isolated = isolated_modules()
        on_loop = [name for name, task in self._tasks.items() if task.is_async and name not in isolated]
        blocker = next((call.task for call in self.calls.copy() if call.owns(stall.culprit)), "")
        return BlockedLoop(blocker, tuple(on_loop[:MAX_TASKS]))

    def reattach(self, _ref: WorkRef) -> None:
        """Return None: an in-process task dies with its worker."""

    def late_outcome(self, _ref: WorkRef) -> None:
        """Return None: the result of an interrupted function is lost (see `base.Engine`)."""

    def check_liveness(self, ref: WorkRef) -> Liveness:
        """Report that the function died with its process. Work that it started elsewhere may continue.

        Without a receipt, report instead that it was provably never called. A call of this process is alive.
        """
        if any(each.key == (ref.run_id, ref.attempt) for each in self.calls):
            return Liveness(f"the task is still running in process {os.getpid()}", alive=True)
        if ref.execution_id is None:
            return Liveness("the task was never called: no receipt was stored", alive=False, quiet=True)
        process = ref.execution_id.removeprefix("process ")
        cause = ""
        if process == str(self.oom_kills.killed_pid):
            cause = (
                "; it probably ran out of memory: since it last ran, the kernel's out-of-memory killer has killed"
                " a process in its cgroup"
            )
        return Liveness(
            f"process {process} exited, which stopped the task{cause}; work that the task started in other processes"
            " or over the network may still be running",
            alive=False,
        )

    def has_main_process_exited(self, ref: WorkRef) -> bool:
        """Check the lock of the worker process that made the call (see `base.ExitWitness`)."""
        return has_holder_exited(self._data_dir, ref.process_lock)

    def has_disk_space(self) -> bool:
        """Return whether the data directory has enough free space for more work, and log when that changes."""
        return self._disk.is_sufficient()

    def read_output(
        self, _run_id: str, _attempt: int, _stream: StreamName, offset: int, _max_bytes: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return nothing: in-process tasks write to the application's log (see `base.HostEngine`)."""
        return 0 if back else offset, b""

    def output_loss(self, _run_id: str, _attempt: int) -> str:
        """Return nothing: in-process tasks store no output (see `base.HostEngine`)."""
        return ""

    def delete_files(self, run_id: str, attempt: int) -> None:
        """Do nothing: in-process tasks leave no files (see `base.HostEngine`)."""

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        """Describe any proof that an earlier incarnation's container has exited (see `base.HostEngine`)."""
        return proof_of_end(earlier, current)

    def is_cgroup_empty(self, cgroup: str) -> bool:
        """Return whether an earlier incarnation's cgroup is empty (see `base.HostEngine`)."""
        return is_empty(cgroup)


class Call:
    """One call of a function: implements `base.Work`.

    Attributes:
        result: set if the function has finished, and the call has had to wait for tracked work.
        created_at_s: on the event loop's clock.
    """

    def __init__(
        self,
        function: Callable[[], object],
        run: Run,
        calls: RunningCalls[Call],
        clock: Clock,
        tracker: Tracker,
        *,
        receipt: Receipt,
        bridge: LoopBridge | None,
        timeout_s: float | None,
        expires_at_s: float,
        note: str = "",
        pool: str = "",
    ) -> None:
        """Prepare the call. `observe` starts it; it is in `calls` while any part of it runs.

        Args:
            bridge: leads to the loop that runs an `async def`; None for a blocking function.
            note: added to the outcome's evidence.
        """
        self.key = run.id, run.attempt
        self.label = f"task {run.task}, run {run.id}, attempt {run.attempt}"
        self.task, self.pool = run.task, pool
        self.is_stuck = False
        self.result: Result | None = None
        self._waiting_since_s = float("inf")
        self._has_reported_leftovers = self._has_awaited_signal = False
        self._awaited_signal_s = 0.0
        self._note = note
        self.receipt = receipt
        self._function = function
        self._run = run
        self._calls = calls
        self._clock = clock
        self._tracker = tracker
        self._bridge = bridge
        self._gate: Future[None] = Future()  # the body of an `async def` sets it running, or `_withdraw` cancels it
        self._why_not_called = _NOT_CALLED
        self._start_delay_s = 0.0
        self._timeout_s = timeout_s
        self._expires_at_s = expires_at_s
        self._loop = asyncio.get_running_loop()
        self.created_at_s = self._loop.time()
        self._body: asyncio.Task[None] | None = None
        self._cause: StopCause | None = None
        self._grace_until_s = float("inf")
        self._blocked_at = ""
        self._is_debugged = False
        self._timer: asyncio.TimerHandle | None = None
        self._is_started = self._is_interrupted = False
        self._next_report: asyncio.Future[Outcome | StillRunning] = self._loop.create_future()
        self._outcome: Outcome | None = None

    def __str__(self) -> str:
        """Return `RUN_ID.ATTEMPT`."""
        return f"{self._run.id}.{self._run.attempt}"

    def stop(self) -> None:
        """Ask the function to stop, or prevent the call (see `base.Work`)."""
        if self._cause is StopCause.SHUTDOWN:
            self._cause, stop_request(self._run).fails_for = StopCause.CANCEL, ""
        self._request_stop(StopCause.CANCEL)

    def announce_shutdown(self) -> None:
        """Set `run.cancelled`, but let an `async def` continue (see `base.CooperativeWork`)."""
        if self._cause is None and self._outcome is None:
            self._record_stop(StopCause.SHUTDOWN)
            cancel_blocking(self._run, self._tracker)

    def interrupt(self) -> None:
        """Ask the function to stop because the worker is shutting down (see `base.InterruptibleWork`)."""
        self._request_stop(StopCause.SHUTDOWN)

    def enter_debugger(self) -> None:
        """Give up the timeout, and the deadline of any stop request, because a person has paused the task. Thread-safe."""
        self._is_debugged = True

    def release(self) -> None:
        """Do nothing: a call holds no resources (see `base.Work`)."""

    async def observe(self) -> Outcome | StillRunning:
        """Call the function once; return the outcome when it and its tracked work have finished (see `base.Work`).

        A blocking function gets its own thread. At the timeout, the function is asked to stop.
        """
        if not self._is_started:
            self._is_started = True
            self._start()
        if self._outcome is not None:
            return self._outcome
        report = await self._next_report
        self._next_report = self._loop.create_future()
        return report

    def _start(self) -> None:
        if self._timeout_s is not None and self._cause is None:
            self._timer = self._loop.call_later(self._timeout_s, self._time_out)
        context = contextvars.copy_context()
        context.run(CURRENT_TRACKER.set, self._tracker)
        if self._bridge is not None:
            self._calls.add(self)
            self._bridge.to_tasks(self._start_body, context, self._clock.mono_s())
        else:
            body = self._labelled(Call._run_blocking)
            thread = threading.Thread(target=context.run, args=(body,), name=self._run.id, daemon=True)
            try:
                thread.start()
            except RuntimeError as fault:
                why = f"cannot start a thread for the task: {fault}"
                self._publish(refused_outcome(why, self._clock.wall_ms(), job_at_fault=False))
            else:
                self._calls.add(self)

    def _start_body(self, context: contextvars.Context, due_s: float) -> None:
        """Create the asyncio task of an `async def`. Runs on the tasks' loop."""
        loop = asyncio.get_running_loop()
        instrumentation.install_on_loop(loop)
        self._tracker.loop = loop
        self._body = loop.create_task(self._labelled(Call._run_async)(due_s), context=context)
        if not self._body.done():  # an eager task factory may have run it already
            self._body.add_done_callback(self._on_body_aborted)

    def _withdraw(self) -> bool:
        """Finish an `async def` as not called, unless it has begun. Return whether it is withdrawn."""
        if self._bridge is not None and not self._gate.cancelled() and self._gate.cancel():
            self._finish_when_idle(None, self._cause)
        return self._gate.cancelled()

    def allow_for(self, stall: Stall) -> None:
        """Withdraw the call if it waits for the blocked loop. If it cannot stop because of another, give it more time."""
        if self._bridge is not None and not self._gate.running():
            self._why_not_called = _LOOP_BLOCKED
        if self._withdraw() or self._cause is None:
            return
        cancel_blocking(self._run, self._tracker)  # the loop cannot deliver the request, but the code may check for it
        if not (self.owns(stall.culprit) or self.is_stuck):
            self._restart_stop_deadline(self._cause)

    def _time_out(self) -> None:
        if self._start_delay_s:  # the time that it waited for its loop does not count
            self._timer, self._start_delay_s = self._loop.call_later(self._start_delay_s, self._time_out), 0.0
        elif not self._is_debugged:
            self._request_stop(StopCause.TIMEOUT)

    def _publish(self, outcome: Outcome) -> None:
        self._outcome = outcome
        if self._timer is not None:
            self._timer.cancel()
        if not self._next_report.done():
            self._next_report.set_result(outcome)

    def _report_unconfirmed_stop(self, cause: StopCause) -> None:
        """Log where the task is stuck, and report that unless the owner is itself waiting for a cancellation."""
        if self._is_debugged:
            return
        if self._awaited(self.result) > Role.LIBRARY and not self._tracker.running_work(Role.WORK):
            # The task has succeeded, and this wait has its own limit.
            self._timer = self._loop.call_later(STOP_DEADLINE_S, self._report_unconfirmed_stop, cause)
            return
        self.is_stuck = True
        tasks = [*filter(None, [self._body]), *self._tracker.children.copy()]
        location = stuck_code.locate(self._tracker.busy_threads(), tasks, self._tracker.package)
        state = f"it is at {location}" if location else f"it waits for {self._tracker.running_work()}"
        why = f"the task has not stopped {STOP_DEADLINE_S:.0f} s after its {cause.value}; {state}"
        if self.result is not None:
            why += f"; {self._describe_wait(self.result)}"
        fix = 'restart this worker to stop it; set isolation="process" to have it killed in future'
        _log.error("task_did_not_stop", task=self._run.task, run_id=self._run.id, why=why, fix=fix)
        if cause is not StopCause.CANCEL and not self._next_report.done():
            self._next_report.set_result(StillRunning(escape(why)))

    def poll_subprocesses(self) -> None:
        """Notice the subprocesses that have exited, so that a later shutdown is not blamed for them."""
        if self._tracker.exits is not None:
            self._tracker.exits.forget_old_exits()

    def owns(self, task: asyncio.Task[object] | None) -> bool:
        return task is not None and (task is self._body or task in self._tracker.children)

    def report_if_blocking(self, stall: Stall) -> None:
        """If this call is the culprit, warn and keep the location for its outcome. Runs in the watchdog thread."""
        if self.owns(stall.culprit) and not self._is_debugged:
            self._blocked_at = location = stall.location
            fix = 'make it a plain def, use asyncio.to_thread, or set isolation="process"'
            _log.warning("task_blocks_event_loop", task=self._run.task, run_id=self._run.id, location=location, fix=fix)

    def _request_stop(self, cause: StopCause) -> None:
        """Ask the function to stop and start its grace period. Only the first cause counts.

        Tracks its subprocesses' descendants, sets `run.cancelled` and cancels its asyncio task, if any.
        """
        if self._is_interrupted or self._outcome is not None:
            return
        self._is_interrupted = True
        if self._cause is None:
            self._record_stop(cause)
        if self._bridge is None or not self._is_started:
            cancel_blocking(self._run, self._tracker)
        elif not self._withdraw():
            self._tracker.add_descendants()  # there may be more since a shutdown was announced
            call_on(self._bridge.tasks, self._cancel_body)

    def _cancel_body(self) -> None:
        if self._body is not None:
            cancel_async(self._body, self._run, self._tracker)

    def _record_stop(self, cause: StopCause) -> None:
        self._cause = cause
        self._restart_stop_deadline(cause)
        self._grace_until_s = self._clock.mono_s() + STOP_GRACE_S
        self._tracker.add_descendants()
        stop_request(self._run).fails_for = "" if cause is StopCause.CANCEL else cause.value
        stop_request(self._run).reason = cause.value

    def _restart_stop_deadline(self, cause: StopCause) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(STOP_DEADLINE_S, self._report_unconfirmed_stop, cause)

    def _may_start(self) -> bool:
        """Return whether the call is not interrupted and its permit, which a stall may outlast, is still valid."""
        return self._cause is None and self._clock.mono_s() <= self._expires_at_s

    def _labelled[**P, T](self, method: Callable[Concatenate[Call, P], T]) -> Callable[P, T]:
        """Bind a copy of a method that is named after this call, so that a crash dump's stack identifies the run."""
        return partial(FunctionType(method.__code__.replace(co_name=self.label), method.__globals__), self)

    async def _run_async(self, due_s: float) -> None:
        """Await the task and its hooks if it may still start, then pass the result to the worker's loop."""
        if not self._gate.set_running_or_notify_cancel():
            return
        self._start_delay_s = self._clock.mono_s() - due_s
        result = await call_async(self._function, self._run, registered_hooks()) if self._may_start() else None
        if self._body is not None:
            self._body.remove_done_callback(self._on_body_aborted)
        assert self._bridge is not None, "it is an `async def`"
        self._bridge.to_worker(self._finish_when_idle, result, self._cause)

    def _on_body_aborted(self, body: asyncio.Task[None]) -> None:
        """Finish a call whose asyncio task never began, or got a signal handler's exception outside the function."""
        if not self._gate.running():
            call_on(self._loop, self._withdraw)
            return
        fault = asyncio.CancelledError() if body.cancelled() else body.exception()
        evidence = f"its result was lost to {describe_exception(fault or RuntimeError())}"
        result = Result(succeeded=False, evidence=evidence, was_stopped=True)
        call_on(self._loop, self._finish_when_idle, result, self._cause)

    def _run_blocking(self) -> None:
        """Run the task and its hooks in this thread if it may still start, then pass the result to the event loop."""
        self._tracker.threads.add(threading.get_ident())
        result = call_blocking(self._function, self._run, registered_hooks()) if self._may_start() else None
        self._tracker.threads.discard(threading.get_ident())
        try:
            self._loop.call_soon_threadsafe(self._finish_when_idle, result, self._cause)
        except RuntimeError:  # the loop is closed; the next incarnation reports the attempt
            _log.warning("task_ended_after_its_worker", run_id=self._run.id, attempt=self._run.attempt)

    def _finish_when_idle(self, result: Result | None, cause: StopCause | None, poll_s: float = _FIRST_POLL_S) -> None:
        """Publish the outcome once tracked work has finished. `result` is None if the function was never called.

        Until then it reschedules itself with backoff, and cancels child asyncio tasks after the grace period.
        """
        exits = self._tracker.exits
        if result is not None and exits is not None and exits.may_have_been_signalled():
            if exits.has_shutdown_begun():
                result = self._blame_shutdown(result)
            elif (result.succeeded or result.is_listed) and not self._has_awaited_signal:
                self._awaited_signal_s += _SIGNAL_POLL_S
                self._has_awaited_signal = self._awaited_signal_s >= exits.signal_wait_s()
                self._loop.call_later(_SIGNAL_POLL_S, self._finish_when_idle, result, cause)
                return
        if self._tracker.close_if_idle(self._awaited(result)):
            self._calls.finish(self)
            if not self._next_report.cancelled():  # otherwise nobody observes the call any more
                self._publish(self._build_outcome(result, cause))
            elif self._timer is not None:
                self._timer.cancel()
            return
        if result is not None:
            result = self._cancel_tasks_if_due(result)
            self._note_wait(result, is_lasting=poll_s >= _MAX_POLL_S)
        self._loop.call_later(poll_s, lambda: self._finish_when_idle(result, self._cause, min(2 * poll_s, _MAX_POLL_S)))

    def _awaited(self, result: Result | None) -> Role:
        ending = Ending.NOT_STARTED if result is None or self._tracker.killed else self._ending(result)
        return awaited_role(ending, is_helper_due=self._clock.mono_s() - self._waiting_since_s >= HELPER_AFTER_S)

    def _cancel_tasks_if_due(self, result: Result) -> Result:
        """Cancel the asyncio tasks that have outlasted a stop request. That request has then reached a success.

        At a shutdown, those of a success get as long as the function would have.
        """
        is_work_at_shutdown = result.succeeded and self._cause is StopCause.SHUTDOWN
        if not (self._is_interrupted if is_work_at_shutdown else self._clock.mono_s() >= self._grace_until_s):
            return result
        names = self._tracker.running_tasks()
        if self._tracker.cancel_tasks() and result.succeeded:
            stop_request(self._run).was_seen = True
            return result.with_note(f"cancelled {names}")
        return result

    def _blame_shutdown(self, result: Result) -> Result:
        """Record that the task may have returned or raised only because a shutdown's signal killed its subprocess."""
        if not result.succeeded:
            return result._replace(was_stopped=True)
        stop_request(self._run).reached_subprocesses = True
        self._request_stop(StopCause.SHUTDOWN)
        return result

    def _note_wait(self, result: Result, *, is_lasting: bool) -> None:
        """Keep the result, and report the wait once: after a delay, or sooner if this process is about to exit."""
        now_s = self._clock.mono_s()
        if self.result is None:
            self.result, self._waiting_since_s = result, now_s
        is_exiting = is_lasting and self._calls.is_worker_stopping() and self._cause is not None
        if not self._has_reported_leftovers and (is_exiting or now_s - self._waiting_since_s >= LEFTOVERS_AFTER_S):
            self._has_reported_leftovers = True
            self._calls.report_leftovers(self.key, self._describe_wait(result))

    def _describe_wait(self, result: Result) -> str:
        evidence = result.evidence if result.called else f"was not called ({result.evidence})"
        if result.succeeded and not evidence.startswith("returned"):  # see `leftover_work.RETURNED`
            evidence = f"returned ({evidence})" if evidence else "returned"
        return leftover_work.describe_wait(evidence, one_line(self._tracker.running_work(self._awaited(result))))

    def _ending(self, result: Result) -> Ending:
        """Classify the function's result. Its tracked work can still see a stop request after it has returned."""
        return task_ending(result, saw_stop=self._cause is not None and stop_request(self._run).has_reached_task)

    def _build_outcome(self, result: Result | None, cause: StopCause | None) -> Outcome:
        """Build the outcome, noting leftover work and a blocked loop; no result means the task was never called.

        Args:
            cause: the stop request when the function finished. A later one does not change the reason of a failure.
        """
        if result is None:
            refusal = refused_outcome(self._why_not_called, self._clock.wall_ms(), job_at_fault=False)
            return apply_verdict(refusal, "task", Ending.NOT_STARTED, cause)
        if self._cause is not None:  # otherwise only the task itself can have called `run.cancel`
            result = result.with_work_of(self._tracker)
        if self._note:
            result = result.with_note(self._note)
        if self._blocked_at:
            result = result.with_note(f"blocked the event loop at {self._blocked_at}")
        result = with_background_work(result, self._tracker)
        ending = self._ending(result)
        cause = self._cause if ending in {Ending.SUCCESS_AFTER_STOP, Ending.WORK_IN_FLIGHT} else cause
        if cause is StopCause.SHUTDOWN and not result.succeeded:
            result = result.with_note("stopped by a shutdown of its worker")
        outcome = task_outcome(result, ending, cause, self._clock.wall_ms())
        if not result.logged:
            log_if_failed(self._run, outcome, postponed=result.postponed, idempotent=idempotent_setting(self._run))
        return outcome
