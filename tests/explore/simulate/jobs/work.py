"""Application code for job plans: tasks and a webhook receiver that follow a script and record what they really did."""

import asyncio
import json
import threading
from contextlib import contextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Annotated

import aiohttp
from msgspec import Meta

from fencepost.worker.task import CURRENT_TRACKER, PermanentError
from fencepost.worker.task_policy import RetryLater, TaskPolicy
from tests.explore.simulate.bank import charges
from tests.explore.simulate.jobs.execution import RETRY_LATER_S, Execution, stores_result
from tests.explore.simulate.loop import LIFETIME

STEP_S = 5
STEPS = 4
POLL_S = 0.7
HANG_S = 10**6
OVERRUN_S = 80


@dataclass(frozen=True)
class Behaviour:
    """A task's code.

    Attributes:
        on_stop: "continue", "return" or "raise"; None if it neither reads `run.cancelled` nor catches CancelledError.
        fails: "early" or "late" if it raises an error before or after its effect; a key of `ERRORS` for that error.
        hands_off: a tracked job that cannot be stopped does the work, as in a thread pool. The task only waits for it.
        leaves_task: an `async def` returns at once, and an asyncio task that it has created does the work.
    """

    on_stop: str | None = None
    fails: str | None = None
    step_s: float = STEP_S
    hands_off: bool = False
    leaves_task: bool = False


TASKS = {
    "finishes": Behaviour(),
    "finishes anyway": Behaviour("continue"),
    "gives up": Behaviour("return"),
    "raises": Behaviour("raise"),
    "hangs": Behaviour("continue", step_s=HANG_S),
    "overruns": Behaviour(step_s=OVERRUN_S / STEPS),
    "hands off": Behaviour("raise", hands_off=True),
    "hands off a failure": Behaviour("raise", "early", hands_off=True),
    "hands off an overrun": Behaviour("raise", step_s=OVERRUN_S / STEPS, hands_off=True),
    "leaves a task": Behaviour("return", leaves_task=True),
    "fails": Behaviour(fails="early"),
    "fails late": Behaviour(fails="late"),
    "fails permanently": Behaviour(fails="permanently"),
    "fails unlisted": Behaviour(fails="unlisted"),
    "retries later": Behaviour(fails="later"),
    "quick": Behaviour(step_s=0.25),
}
ERRORS = {
    "permanently": PermanentError,
    "unlisted": KeyError,
    "later": lambda _: RetryLater(RETRY_LATER_S),
}
POLICY = TaskPolicy(retry_on=(ValueError,))
RESPONSES = {
    # status (None: the connection breaks), whether the request takes effect, seconds to the response
    "accepts": (200, True, 8),
    "quick": (200, True, 0.2),
    "unavailable": (503, False, 1),
    "rejects": (400, False, 1),
    "loses reply": (None, True, 2),
    "too slow": (200, True, 60),
}


class Killed(BaseException):
    """Unwinds the thread of a task whose process has died."""


class SteppedThread:
    """Replaces `threading.Thread` in the task engine. It runs only while the loop waits for it, so replays are exact."""

    _local = threading.local()

    def __init__(self, *, target, args=(), **_):
        self.loop, self._killed, self._has_ended = asyncio.get_running_loop(), False, False
        self._may_run, self._paused = threading.Lock(), threading.Lock()
        self._paused.acquire()
        self._may_run.acquire()
        self._thread = threading.Thread(target=self._main, args=(target, args), daemon=True)

    @classmethod
    def current(cls):
        return cls._local.thread

    def start(self):
        self._thread.start()
        self._paused.acquire()

    def sleep(self, duration_s):
        """From the thread, let the loop run for this much virtual time."""
        self.loop.call_later(duration_s, self._resume)
        self._paused.release()
        self._may_run.acquire()
        if self._killed:
            raise Killed

    def kill(self):
        """Unwind the thread if it sleeps. Whatever it then schedules belongs to a dead process, and never runs."""
        self._killed = True
        if not self._has_ended:
            self._resume()
        self._thread.join()

    def _resume(self):
        self._may_run.release()
        self._paused.acquire()

    def _main(self, target, args):
        self._local.thread = self
        try:
            target(*args)
        finally:
            self._has_ended = True
            self._paused.release()


class Application:
    """Runs work for all workers, and passes each `Execution` to `observer.launched` and `observer.ended`.

    A job's arguments hold its `script`: the behaviour of each launch, of which the last one repeats.
    """

    secrets = frozenset()  # as the webhook engine's HTTP client

    def __init__(self, now_s, observer):
        self._now_s, self._observer = now_s, observer
        self._launches, self._running, self._started = {}, {}, {}

    def tasks(self, release):
        """Return the tasks that a release advertises, and those that it can call."""
        current = {"blocking": self.blocking, "async": self.awaited}
        strict = dict.fromkeys(current, _rejects_every_token)
        if self._observer.plan.bank:
            current |= {"charge_blocking": self.charge_blocking, "charge_async": self.charge_async}
        releases = {"current": (current, current), "strict": (strict, strict), "unloadable": (current, {})}
        releases["renamed"] = ({"renamed": self.awaited},) * 2
        return releases.get(release, ({}, {}))

    def blocking(self, run, token: int, script: list):
        self._call_blocking(run, token, script)
        return _result(run, token)

    async def awaited(self, run, token: int, script: list, declared: bool | None = None):
        await self._call_async(run, token, script, declared)
        return _result(run, token)

    def _call_blocking(self, run, token, script):
        thread = SteppedThread.current()
        execution = self._begin(token, script, run.id, run.attempt, run.idempotency_key, thread)
        behaviour = TASKS[execution.behaviour]
        if behaviour.hands_off:
            job = self._hand_off(execution, behaviour, thread.loop)
            while not job.done():
                execution.saw_stop = run.cancelled
                run.raise_if_cancelled()
                thread.sleep(POLL_S)
            job.result()
            return
        for _ in range(STEPS):
            thread.sleep(behaviour.step_s)
            if behaviour.on_stop and run.cancelled and self._gives_up(execution, behaviour):
                return
        self._finish(execution, behaviour)

    async def _call_async(self, run, token, script, declared):
        execution = self._begin(token, script, run.id, run.attempt, run.idempotency_key, declared=declared)
        behaviour = TASKS[execution.behaviour]
        if behaviour.hands_off:
            job = self._hand_off(execution, behaviour, asyncio.get_running_loop())
            try:
                await asyncio.shield(job)
            except asyncio.CancelledError:
                execution.saw_stop = True
                raise
            return
        if behaviour.leaves_task:
            asyncio.create_task(self._work_async(execution, behaviour))  # noqa: RUF006 - the worker keeps it
        else:
            await self._work_async(execution, behaviour)

    async def _work_async(self, execution, behaviour):
        until_s = asyncio.get_running_loop().time() + STEPS * behaviour.step_s
        while (left_s := until_s - asyncio.get_running_loop().time()) > 0.001:
            try:
                await asyncio.sleep(left_s)
            except asyncio.CancelledError:
                if self._gives_up(execution, behaviour):
                    return
        self._finish(execution, behaviour)

    def charge_blocking(self, run, name: str, script: list, declared: bool | None = None):
        thread = SteppedThread.current()
        with self._charging(run, (name, run.instant.timestamp()), script, declared, thread) as (charge, pay):
            charges.call_blocking(charge, run, thread.sleep, pay)

    async def charge_async(self, run, name: str, script: list, declared: bool | None = None):
        with self._charging(run, (name, run.instant.timestamp()), script, declared) as (charge, pay):
            await charges.call_async(charge, run, pay)

    @contextmanager
    def _charging(self, run, token, script, declared, thread=None):
        """Yield a launch's `Charge` and the function that moves its money, and record how the block ends."""

        def pay():
            execution.completed = True
            self._observer.paid(execution)

        execution = self._begin(token, script, run.id, run.attempt, run.idempotency_key, thread, declared=declared)
        how = "failed"
        try:
            yield charges.Charge(*execution.behaviour), pay
            how = "returned"
        except asyncio.CancelledError, ConnectionAbortedError:
            how = "stopped"
            raise
        finally:
            if execution.end is None:  # otherwise its process has died
                execution.saw_stop = run.cancelled
                self._end(execution, how)

    async def send(self, _method, request, progress):
        """Receive a webhook, in place of the engine's HTTP client."""
        progress.may_have_arrived = True
        body, headers = json.loads(request.body), request.headers
        identity = headers["X-Run-Id"], int(headers["X-Attempt"]), headers["X-Idempotency-Key"]
        execution = self._begin(body.get("token"), body.get("script", ["quick"]), *identity, body=body)
        status, execution.completed, duration_s = RESPONSES[execution.behaviour]
        try:
            await asyncio.sleep(duration_s)
        except asyncio.CancelledError:
            self._end(execution, "unanswered")
            raise
        self._end(execution, {200: "returned", None: "unanswered"}.get(status, "failed"))
        if status is None:
            raise aiohttp.ServerDisconnectedError
        return _Response(status)

    def interrupt_at(self, lifetime, at_s):
        """Note when a draining worker process will ask its work to stop."""
        for execution, its_lifetime in self._running.items():
            if its_lifetime is lifetime:
                execution.shutdown_s = at_s

    def kill(self, lifetime, task_end="killed"):
        """Stop the work of a worker process that has died."""
        for execution, its_lifetime in list(self._running.items()):
            if its_lifetime is lifetime:
                self._end(execution, "killed" if execution.body else task_end)
        for execution, thread in self._started.pop(lifetime, ()):
            execution.worker_died_s = self._now_s()
            if thread is not None:
                thread.kill()

    def _begin(self, token, script, run_id, attempt, key, thread=None, body=None, declared=None):
        count = self._launches[token] = self._launches.get(token, 0) + 1
        execution = Execution(token, run_id, attempt, key, script[min(count, len(script)) - 1], self._now_s(), body)
        execution.declared = declared
        self._running[execution] = LIFETIME.get()
        self._started.setdefault(LIFETIME.get(), []).append((execution, thread))
        self._observer.launched(execution)
        return execution

    def _hand_off(self, execution, behaviour, loop):
        """Start a tracked job, and return its future. The execution lasts as long as the job."""

        def finish():
            execution.completed = not behaviour.fails
            how = ("stopped", "abandoned") if execution.saw_stop else ("failed", "returned")
            self._end(execution, how[execution.completed])
            job.set_result(None) if execution.completed else job.set_exception(ValueError("the card was declined"))

        job = loop.create_future()
        CURRENT_TRACKER.get().add_future(job, "thread pool job")
        loop.call_later(STEPS * behaviour.step_s, finish)
        return job

    def _gives_up(self, execution, behaviour):
        """React to a stop request: return whether the task returns now, or raise."""
        execution.saw_stop = True
        if behaviour.on_stop in {"raise", None}:
            self._end(execution, "stopped")
            execution.raised_unlisted = bool(behaviour.on_stop and execution.token % 2)
            raise KeyError("aborted") if execution.raised_unlisted else asyncio.CancelledError
        if behaviour.on_stop == "return":
            self._end(execution, "returned")
        return behaviour.on_stop == "return"

    def _finish(self, execution, behaviour):
        execution.completed = behaviour.fails in {None, "late"}
        self._end(execution, "failed" if behaviour.fails else "returned")
        if behaviour.fails:
            raise ERRORS.get(behaviour.fails, ValueError)("the card was declined")

    def _end(self, execution, how):
        del self._running[execution]
        execution.end, execution.ended_s = how, self._now_s()
        self._observer.ended(execution)


def _result(run, token):
    return [token, run.attempt] if run.job_id is not None and stores_result(token) else None


def _rejects_every_token(run, token: Annotated[int, Meta(lt=0)], script: list):
    """The owner sees only the type of an argument, so it takes a worker to reject the value."""
    raise AssertionError(f"run {run.id} was called with {token} and {script}")


class _Response:
    """An HTTP response with an empty body."""

    def __init__(self, status):
        self.status, self.headers, self.content = status, {}, SimpleNamespace(read=self._read)

    async def _read(self, _size):
        return b""

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    def close(self):
        pass
