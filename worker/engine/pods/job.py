"""Drives one attempt's pod: lifts its gate, deletes it when required, and waits for evidence of its result."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from math import inf
from typing import Final

from msgspec.structs import replace

from fencepost.worker.engine.base import OutcomeUnknown
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.cache import PodCache, retry_delays
from fencepost.worker.engine.pods.evidence import (
    Exited,
    NeverStarted,
    Stopped,
    Unproven,
    assess,
    is_running,
    was_deleted_before_finishing,
    was_killed,
    was_stopped_by_kubelet,
)
from fencepost.worker.engine.pods.logs import PodLog
from fencepost.worker.engine.pods.model import TIMEOUT_ANNOTATION, AttemptKey, Pod
from fencepost.worker.engine.pods.status_text import describe
from fencepost.worker.outcome import Outcome, Receipt, refused_outcome
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import CUT_OFF
from fencepost.worker.timing import Timing

_RECHECK_S: Final = 10.0
_FINAL_LOG_S: Final = 20.0
_LIVE_LOG_S: Final = 2.0


class _DeletionForbidden(ApiError):
    """The worker cannot stop the pod until an operator grants the permission."""

    def __init__(self, pod: Pod, cause: ApiError) -> None:
        super().__init__(f"the worker may not delete the pod; check its `delete` permission ({cause})", cause.status)
        self.is_running = is_running(pod)


@dataclass(frozen=True, slots=True)
class PodContext:
    """The dependencies that all of a worker's pods share. `released` is called when a job is no longer needed."""

    api: PodApi
    cache: PodCache
    clock: Clock
    timing: Timing
    released: Callable[[AttemptKey], object]


class PodJob:
    """An attempt's pod. Implements `base.Work`. One task sends all its requests, so no lift follows a stop."""

    def __init__(
        self,
        context: PodContext,
        key: AttemptKey,
        log: PodLog,
        *,
        execution_id: str | None,
        began_ms: int,
        lift_until_s: float = -inf,
    ) -> None:
        """Prepare to follow a pod.

        Args:
            execution_id: None if no receipt was stored; the pod is then looked up by its labels.
            began_ms: the time from which the timeout counts.
            lift_until_s: when the permit expires. A reattached job has none, and never lifts the gate.
        """
        self.receipt = None if execution_id is None else Receipt(execution_id, began_ms)
        self._context, self._key, self._log = context, key, log
        self._now_s = context.clock.mono_s
        self._began_s = self._now_s() - max(0, context.clock.wall_ms() - began_ms) / 1000
        self._execution_id, self._lift_until_s = execution_id, lift_until_s
        self._last_seen: Pod | None = None
        self.was_seen_running = False
        self._stop_requested = False
        self._lift_rejection: str | None = None
        self._unproven_since_s = inf
        self._changed = asyncio.Event()

    def stop(self) -> None:
        """Make `observe` delete the pod."""
        if not self._stop_requested:
            self._stop_requested = True
            self.wake()

    def wake(self) -> None:
        """Make `observe` examine the pod again."""
        self._changed.set()

    def release(self) -> None:
        """Stop copying the log and unregister the job. The pod remains until the cluster has recorded its result."""
        self._log.close()
        self._context.released(self._key)

    async def refresh_log(self) -> str:
        """Copy the pod's new log lines, giving up after a short time. Return why the copy may be incomplete."""
        if self._last_seen is not None:
            await self._log.update(self._last_seen, _LIVE_LOG_S)
        return self._log.loss

    async def observe(self, *, is_lost: bool = False) -> Outcome:
        """Start, stop or time out the pod as required, and return its proven outcome (see `base.Work`).

        Args:
            is_lost: the outcome was already reported as unknown, so keep waiting for as long as the pod exists.
        """
        delays, failing_since_s = retry_delays(), inf
        while True:
            self._changed.clear()
            try:
                pod = await self._read_pod()
                if pod is None:
                    return self._outcome_without_pod()
                verdict = assess(pod)
                if isinstance(verdict, Exited | Stopped | NeverStarted):
                    return await self._collect_outcome(pod, verdict)
                if verdict is None and not pod.is_gated:
                    self.was_seen_running = True
                await self._lift_or_delete(pod)
            except ApiError as error:
                failing_since_s = min(failing_since_s, self._now_s())
                is_overdue = self._now_s() - failing_since_s >= self._context.timing.engine_silent_s
                if not is_lost and (is_overdue or isinstance(error, _DeletionForbidden)):
                    is_alive = isinstance(error, _DeletionForbidden) and error.is_running
                    raise self._outcome_unknown_error(str(error), alive=is_alive) from None
                await self._wait_for_change(next(delays))
                continue
            if not is_lost:
                await self._raise_if_unproven(verdict)
            delays, failing_since_s = retry_delays(), inf
            until_timeout_s = inf if pod.is_deleted else max(self._time_left_s(pod), 0.1)
            await self._wait_for_change(min(_RECHECK_S, self._context.timing.engine_missing_s, until_timeout_s))

    async def _read_pod(self) -> Pod | None:
        """Return and remember the attempt's pod, asking the server if the cache lacks it; None if it does not exist.

        Without a receipt, adopts the cached pod's identity. Raises ApiError if the watch is down or the request fails.
        """
        cache = self._context.cache
        pod = cache.pods.get(self._key)
        if self._execution_id is None:
            if pod is None or not cache.is_own(pod):
                cache.require_synced(*cache.namespaces)
                return None
            self._execution_id = pod.execution_id
        namespace, name, uid = self._execution_id.split("/")
        cache.require_synced(namespace)
        if pod is None or pod.metadata.uid != uid:
            pod = await self._context.api.get(namespace, name)
        if pod is None or pod.execution_id != self._execution_id:
            return None
        self._last_seen = pod
        self._log.track(pod)
        return pod

    async def _lift_or_delete(self, pod: Pod) -> None:
        """Delete a pod that is cancelled, timed out or unstarted with an expired permit; else lift its scheduling gate.

        Raises ApiError. A rejected lift also voids the permit, so the next call deletes the pod.
        """
        if pod.is_deleted:
            return
        permit_left_s = self._lift_until_s - self._now_s()
        if self._stop_requested or self._time_left_s(pod) <= 0 or (pod.is_gated and permit_left_s <= 0):
            await self._log.save_before_deletion(pod)
            try:
                await self._context.api.delete_if_unchanged(pod)
            except ApiError as error:
                if error.status == HTTPStatus.FORBIDDEN:
                    raise _DeletionForbidden(pod, error) from None
                raise
        elif pod.is_gated:
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(permit_left_s):
                        await self._context.api.lift_gate(pod)
            except ApiError as error:
                if error.is_rejection:
                    self._lift_until_s, self._lift_rejection = -inf, str(error)
                raise

    async def _raise_if_unproven(self, verdict: Unproven | None) -> None:
        """Save the log and raise OutcomeUnknown once the pod is unproven for its grace period plus `engine_missing_s`.

        A verdict without a grace period raises at once. None resets the timer.
        """
        if verdict is None:
            self._unproven_since_s = inf
            return
        self._unproven_since_s = min(self._unproven_since_s, self._now_s())
        waited_s = self._now_s() - self._unproven_since_s
        if verdict.grace_s is None or waited_s >= verdict.grace_s + self._context.timing.engine_missing_s:
            await self.refresh_log()
            raise self._outcome_unknown_error(verdict.why)

    def _outcome_without_pod(self) -> Outcome:
        """For a missing pod, return `not_started` if its UID was never known; otherwise raise OutcomeUnknown."""
        if self._execution_id is not None:
            raise self._outcome_unknown_error(
                "the pod disappeared without a result, and its containers may still be running"
            )
        return refused_outcome(
            "the worker exited before it started the pod", self._context.clock.wall_ms(), job_at_fault=False
        )

    async def _collect_outcome(self, pod: Pod, verdict: Exited | Stopped | NeverStarted) -> Outcome:
        """Return the outcome of a finished pod, after saving the logs of any containers."""
        now_ms, evidence = self._context.clock.wall_ms(), describe(pod)
        is_cut_short = was_deleted_before_finishing(pod)
        timed_out = pod.status.reason == "DeadlineExceeded" or (is_cut_short and self._time_left_s(pod) <= 0)
        if isinstance(verdict, NeverStarted):
            why = self._lift_rejection or "the pod was deleted before it was assigned to a node"
            outcome = refused_outcome(why, now_ms, job_at_fault=not pod.is_gated or self._lift_rejection is not None)
            reason = "timeout" if timed_out else outcome.reason
            return replace(outcome, reason=reason, evidence=f"never started; {evidence}")
        cause = self._stop_cause(pod, timed_out=timed_out)
        log_failure = await self._log.update(pod, _FINAL_LOG_S)
        if log_failure is not None:
            self._log.warn_if_empty()
        if is_cut_short and cause is not StopCause.CANCEL:
            evidence = f"the pod was deleted{' and its timeout has expired' if timed_out else ''}; {evidence}"
        if isinstance(verdict, Stopped):
            code, ending = None, Ending.NO_RESULT
            evidence = f"the kubelet confirmed that the pod has stopped, but its result is unknown; {evidence}"
        elif code := verdict.code:
            ending = Ending.FAILED
        else:
            ending = Ending.SUCCESS_AFTER_STOP if is_cut_short or was_stopped_by_kubelet(pod) else Ending.COMPLETED
        observed = Outcome(
            succeeded=False,
            reason="exit",
            exit_code=code,
            ended_ms=now_ms,
            tail=self._log.tail if ending is Ending.FAILED else "",
            evidence=evidence if log_failure is None else f"{evidence}; logs are incomplete: {log_failure}",
            output_sizes=(self._log.size, 0),
            output_loss=self._log.loss,
            host=pod.spec.node_name,
            failure_kind=CUT_OFF if code and was_killed(pod, code) else None,
        )
        return apply_verdict(observed, "pod", ending, cause)

    def _stop_cause(self, pod: Pod, *, timed_out: bool) -> StopCause | None:
        """Return what asked a finished pod to stop, as far as the worker and the pod's status show."""
        if self._stop_requested and pod.is_deleted:
            return StopCause.CANCEL
        if timed_out:
            return StopCause.TIMEOUT
        return StopCause.SHUTDOWN if was_deleted_before_finishing(pod) or was_stopped_by_kubelet(pod) else None

    def _outcome_unknown_error(self, why: str, *, alive: bool = False) -> OutcomeUnknown:
        """Return the error for an unknown outcome, with the pod's last known state. Marks an empty log as missing."""
        self._log.warn_if_empty()
        return OutcomeUnknown(why if self._last_seen is None else f"{why}; {describe(self._last_seen)}", alive=alive)

    def _time_left_s(self, pod: Pod) -> float:
        """Return the seconds until the timeout in the pod's annotation; infinity without one."""
        try:
            return self._began_s + int(pod.metadata.annotations[TIMEOUT_ANNOTATION]) / 1000 - self._now_s()
        except KeyError, ValueError, OverflowError:
            return inf

    async def _wait_for_change(self, timeout_s: float) -> None:
        """Sleep until `wake` is called or the timeout passes."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._changed.wait()
