"""Checks what one-off jobs really did against what callers were told. It imports no product code and reads no tables."""

import math
from collections import Counter, defaultdict
from copy import copy
from dataclasses import dataclass

from tests import promises
from tests.explore.simulate.jobs.execution import RETRY_LATER_S, STOP_WAIT_S, Execution, stores_result
from tests.explore.simulate.operations.timetable import seconds

KEY_KEPT_S = 7 * 86_400
PROTECTING_RETENTION_S = 7 * 86_400
ID_KEPT_S = 400 * 86_400
RACE_S = 1.5  # events this close may reach the worker in either order
RESTART_S = 20  # from SIGTERM until the next process has polled
OPEN_ATTEMPT = frozenset({"Claimed", "Admitted", "Accepted", "Cancelling", "Unknown"})

COMPLETED_WITHOUT_ERROR = frozenset({"returned", "abandoned"})
EARLIER_RESULTS = {"returned": "succeeded", "abandoned": None}
UNCONFIRMED_S = 40  # from a timeout until a task that has not stopped is Unknown

OUTCOMES = {
    # how the task ended: the attempt's state after a cancellation, and after a timeout or shutdown
    "returned unaware": ("Succeeded", "Succeeded"),
    "stopped": ("Cancelled", "Quiesced"),
    "returned aware": ("Cancelled", "Quiesced"),
    "abandoned": ("Cancelled", "Quiesced"),
    "ended by its worker": ("Cancelled", "Quiesced"),
}
"""The documented outcomes, restated so that they do not depend on the product's table."""


@dataclass
class Job:
    """An acknowledged job. A restore rolls this back.

    Attributes:
        token: its argument, unique to the request that created it.
        starts_by_s: the deadline of a task's first launch, or of every request.
        ended_s: a lower bound of when it reached a final state.
        in_doubt: a restore came after its due time, so a task must not launch without a rerun.
        attempts: None if it sets none. It then has one, which `RetryLater` does not use.
        launches: of its task, since its creation or its last rerun.
        before_rerun: the claim times of the attempts that preceded its last rerun.
        overridden: its last rerun was an informed decision to risk a repeat.
        wait_ended_after: the execution after which an operator last ended its wait.
    """

    token: int
    kind: str
    script: list[str]
    timeout_s: int | None
    attempts: int | None
    deadline_s: int | None
    retention_s: int
    due_s: float
    first_try_s: float
    jitter_s: int = 0
    starts_by_s: float = math.inf
    cancelled: bool = False
    in_doubt: bool = False
    ended_s: float = math.inf
    launches: int = 0
    reruns: int = 0
    before_rerun: frozenset[str] = frozenset()
    overridden: bool = False
    may_be_refused: bool = False
    wait_ended_after: Execution | None = None

    def may_be_pruned(self, now_s):
        """Whether its retention can have ended."""
        return now_s >= min(self.starts_by_s, self.ended_s) + self.retention_s

    def may_hide_another(self, token, first_try_s, restored_s):
        """Whether an earlier try of this submission can have created another job with the ID."""
        is_newer_conflict = token != self.token and first_try_s <= self.first_try_s
        return is_newer_conflict or self.first_try_s + self.retention_s <= restored_s

    def may_have_ended(self, at_s):
        self.ended_s = min(self.ended_s, self.starts_by_s, at_s)

    def open_window(self, from_s):
        self.starts_by_s = from_s + (self.deadline_s or math.inf)


def shows_possible_completion(run):
    """Return whether the API warns that a finished run has no result, and that its work may have completed."""
    return run["state"] == "Quiesced" or run["maybe_delivered"]


class Oracle:
    """Tracks jobs by ID. Executions are facts, so unlike jobs they survive a restore.

    Attributes:
        unconfirmed: finished executions whose attempt has not yet been seen in a final state.
    """

    def __init__(self, now_s, report):
        self.counts, self.jobs, self.unconfirmed, self.frozen = Counter(), {}, [], False
        self._now_s, self._report, self._executions = now_s, report, defaultdict(list)
        self._restored_s = self._stepped_s = 0
        self._created, self._reopened = set(), set()  # submissions and reruns, even if a restore has lost them
        self._found = set()  # submissions that were answered with an existing job
        self._protected_ids = set()  # of jobs that may be remembered after their removal, even if a restore lost them
        self._left_s = []  # when the worker that can run every task began to shut down

    def launches(self):
        return [each for executions in self._executions.values() for each in executions]

    def require(self, holds, violation):
        """Report a violation unless the condition holds."""
        if not holds:
            self._report(violation)

    def _find(self, token):
        """Return the ID and job of a token, or two Nones if a restore has lost it."""
        return next(((job_id, job) for job_id, job in self.jobs.items() if job.token == token), (None, None))

    # ---- accepted requests

    def submitted(self, job_id, asked, first_try_s, reply, due_s):
        """Check the reply to a submission, and track the job if it is new."""
        known, token = self.jobs.get(job_id), asked["token"]
        is_free = known is None or known.may_be_pruned(self._now_s())
        outcome = reply.get("code") or ("created" if reply["created"] else "duplicate")
        self.counts[outcome] += 1
        is_stale = first_try_s < max(self._restored_s, self._now_s() - KEY_KEPT_S)
        if outcome == "job_outcome_unknown":
            is_doubtful = is_free or known.may_hide_another(token, first_try_s, self._restored_s)
            self.require(is_stale and is_doubtful, f"{job_id} is unknown without cause")
        elif outcome == "job_id_used":
            is_protected = job_id in self._protected_ids and asked["retention_s"] >= PROTECTING_RETENTION_S
            self.require(is_free and is_protected, f"{job_id} was refused as used without cause")
        elif outcome == "job_cancelled":
            is_unlaunched = known is not None and known.cancelled and not (known.launches and not known.in_doubt)
            self.require(is_unlaunched, f"{job_id} was refused as cancelled without cause")
            self.require((job_id, token, first_try_s) not in self._created, f"{job_id} was refused to its own key")
        elif outcome == "created":
            self.require(is_free, f"{job_id} was forgotten too early")
            self._check_reuse(job_id, known, asked)
            self.require(
                (job_id, token, first_try_s) not in self._found, f"{job_id} was created by a key that found it"
            )
            settings = {key: value for key, value in asked.items() if key != "delay_s"}
            self.jobs[job_id] = Job(**settings, due_s=due_s, first_try_s=first_try_s)
            self._created.add((job_id, token, first_try_s))
            self.jobs[job_id].open_window(due_s)
            self._allow_refusal(self.jobs[job_id])
        else:
            self._found.add((job_id, token, first_try_s))
            expected = known and ("duplicate" if known.token == token else "job_conflict")
            self.require(outcome == expected, f"{job_id} was answered {outcome}, not {expected}")
            self.require(known is None or due_s in {None, known.due_s}, f"{job_id} changed its due time")
            is_lost = known and known.first_try_s < first_try_s and (job_id, token, first_try_s) in self._created
            self.require(not is_lost, f"{job_id} was lost, but its retry was answered with an older job")

    def _check_reuse(self, job_id, removed, asked):
        """Check that a new job does not take the ID of a removed one that ran, unless either has a short retention."""
        if asked["retention_s"] < PROTECTING_RETENTION_S:
            return
        self._protected_ids.add(job_id)
        if removed is not None and removed.retention_s >= PROTECTING_RETENTION_S:
            has_run = any(self._now_s() < each.started_s + ID_KEPT_S for each in self._executions[removed.token])
            self.require(not has_run, f"{job_id} has run, and was created again")

    def rescheduled(self, job_id, sent_s, due_s):
        job = self.jobs[job_id]
        self.counts["rescheduled"] += 1
        self.require(sent_s < job.due_s and not job.cancelled, f"{job_id} was rescheduled although due or cancelled")
        job.due_s = due_s
        job.open_window(due_s)

    def cancelled(self, job_id, state):
        job = self.jobs[job_id]
        running = [each for each in self._executions[job.token] if each.end is None]
        self.counts["cancelled"] += 1
        self.require(
            state != "Cancelled" or not running or job.in_doubt, f"invariant 6: {job_id} is Cancelled while it runs"
        )
        job.cancelled = True
        job.may_have_ended(self._now_s() - 1)
        for each in self._executions[job.token]:  # including one that ended between the commit and the reply
            each.cancelled_s = min(each.cancelled_s, self._now_s())

    def cancelled_while_waiting(self, job_id, state):
        """Require Cancelled, or a final state from before a rerun that never launched."""
        job = self.jobs[job_id]
        has_reverted = job.reruns and (state == "Quiesced" or (state in {"Succeeded", "Failed"} and not job.launches))
        self.require(state == "Cancelled" or has_reverted, f"a cancellation of waiting work left {job_id} {state}")

    def reran(self, job_id, shown, *, overrides):
        """Record a rerun of the run that was `shown` just before."""
        job = self.jobs[job_id]
        self.counts["reruns with --succeeded" if overrides else f"reruns of {shown['state']}"] += 1
        interrupted = {each["n"] for each in shown["attempts"] if each["reason"] == "interrupted"}
        has_reported_success = any(
            each.end in COMPLETED_WITHOUT_ERROR and each.run_id == shown["run_id"] and each.attempt in interrupted
            for each in self._executions[job.token]
        )
        self.require(overrides or not has_reported_success, f"{job_id} reported success, but was rerun")
        self._reopened.add(job.token)
        job.overridden = overrides or shows_possible_completion(shown) or (job.overridden and not job.launches)
        job.cancelled, job.in_doubt, job.launches, job.reruns = False, False, 0, job.reruns + 1
        job.before_rerun = frozenset(each["claimed_at"] for each in shown["attempts"])
        job.ended_s, job.starts_by_s = self._now_s() - 1, math.inf

    def ended_wait(self, job_id):
        """Record a retry now. It excuses only the delay before the next launch, which every other check still covers."""
        job = self.jobs[job_id]
        self.counts["retry now"] += 1
        self.require(job.due_s <= self._now_s() and not job.cancelled, f"{job_id} had no retry to wait for")
        job.wait_ended_after = next(reversed(self._executions[job.token]), None)

    def attested(self):
        for job in self.jobs.values():
            job.may_have_ended(self._now_s() - 1)

    def fitting_worker_left(self):
        """Until it is back, the other worker's refusal of a task's arguments is final."""
        self._left_s.append(self._now_s())
        for job in self.jobs.values():
            self._allow_refusal(job)

    def _allow_refusal(self, job):
        """Record that a task may finish without a launch, if it is due before the fitting worker is back."""
        back_s = max(self._left_s[-1], self._stepped_s) + RESTART_S if self._left_s else 0
        if job.kind != "webhook" and max(job.due_s, self._now_s()) <= back_s:
            job.may_be_refused = True
            job.may_have_ended(self._now_s())

    def clock_stepped(self):
        self._stepped_s = self._now_s()
        for job in self.jobs.values():
            self._allow_refusal(job)

    def snapshot(self):
        """Return a copy of what a backup now holds."""
        return {job_id: copy(job) for job_id, job in self.jobs.items()}, self.frozen

    def restored(self, snapshot, *, freeze):
        """Go back to a backup's jobs, of which those that are due may have run."""
        self.jobs, self._restored_s = {job_id: copy(job) for job_id, job in snapshot[0].items()}, self._now_s()
        self.frozen, self.unconfirmed = snapshot[1] or freeze, []
        for job in self.jobs.values():
            job.in_doubt = job.due_s <= self._restored_s
            self.counts["unfinished and due at a restore"] += job.in_doubt and job.ended_s == math.inf
            if job.in_doubt and job.kind == "webhook":
                job.may_have_ended(self._restored_s)
                job.open_window(self._restored_s)

    # ---- executions

    def launched(self, execution):
        (job_id, job), earlier = self._find(execution.token), self._executions[execution.token][:]
        self._executions[execution.token].append(execution)
        if job is None:
            self._report(f"job {execution.token} launched although the cluster has lost it")
            return
        self.require(not (job.cancelled or self.frozen), f"{job_id} launched although cancelled or frozen")
        self.require(all(each.attempt != execution.attempt for each in earlier), f"invariant 2: {job_id} ran twice")
        self.require(all(each.key == execution.key for each in earlier), f"{job_id} changed its idempotency key")
        is_retry = job.kind != "webhook" and job.launches
        is_late = self._now_s() > job.starts_by_s + 1 and not is_retry
        self.require(job.due_s <= self._now_s() and not is_late, f"{job_id} launched out of time")
        if earlier:
            self._check_repeat(job_id, job, earlier[-1])
        self.require(job.kind == "webhook" or not job.in_doubt, f"{job_id} launched although it may have run")
        job.launches += 1

    def _allowed_launches(self, job, latest):
        """Return a task's limit, given its latest execution in a list. No plan reaches the limits on `RetryLater`."""
        if job.attempts is not None:
            return job.attempts
        is_postponed = any(each.behaviour == "retries later" and each.end == "failed" for each in latest)
        self.counts["postponements without a retry policy"] += is_postponed
        return job.launches + is_postponed

    def _check_repeat(self, job_id, job, last):
        if job.kind == "webhook":
            is_retry = last.end != "returned" or last.started_s < self._restored_s
        else:
            is_retry = 0 < job.launches < self._allowed_launches(job, [last]) and last.end == "failed"
            is_retry = is_retry and not last.failed_permanently
            is_retry = is_retry and not last.raised_unlisted_after(job.timeout_s, RACE_S)
            if (
                is_retry
                and last.end == "failed"
                and last.behaviour == "retries later"
                and job.wait_ended_after is not last
            ):
                self.counts["retries after a chosen delay"] += 1
                self.require(self._now_s() >= last.ended_s + RETRY_LATER_S - 1, f"{job_id} was retried too early")
        is_rerun = job.reruns > 0 and job.launches == 0
        self.counts["retries"] += not is_rerun
        self.counts["repeats of completed work"] += last.completed
        for violation in promises.check_repeat(
            completed=last.completed and last.end != "failed",
            retry=is_retry,
            rerun=is_rerun,
            overridden=is_rerun and job.overridden,
        ):
            self._report(f"{violation}: {job_id}")

    def ended(self, execution):
        _, job = self._find(execution.token)
        if job is not None and execution.started_s > self._restored_s:
            self.unconfirmed.append(execution)
            if execution.end != "killed" or job.kind == "webhook":
                job.may_have_ended(self._now_s())

    # ---- states

    def check_run(self, run_id, run):
        """Compare a run's attempts with its unconfirmed executions. `run` is None if it has been pruned."""
        attempts = {each["n"]: each for each in run["attempts"]} if run else {}
        for execution in [each for each in self.unconfirmed if each.run_id == run_id]:
            attempt, (job_id, job) = attempts.get(execution.attempt), self._find(execution.token)
            if attempt is None or attempt["state"] not in OPEN_ATTEMPT:
                self.unconfirmed.remove(execution)
            if attempt is not None and job is not None:
                self._check_attempt(job_id, job, execution, run, attempt)

    def _check_attempt(self, job_id, job, execution, run, attempt):
        state = attempt["state"]
        for violation in promises.check_completion(
            state,
            completed=execution.completed,
            returned=execution.end in COMPLETED_WITHOUT_ERROR,
            warns=attempt["reason"] == "possibly_complete",
        ):
            self._report(f"{violation}: {job_id}")
        if job.kind != "webhook" and state not in OPEN_ATTEMPT:
            self._check_outcome(job_id, job, execution, attempt)
        if run["state"] == "Cancelled" and attempt is run["attempts"][-1]:
            self._check_cancelled_fields(job_id, execution, run)
        self.check_retries(job_id, run)

    def _check_cancelled_fields(self, job_id, execution, run):
        self.require(run["started"] is not False, f"{job_id} ran, but is Cancelled as never started")
        reported = {"returned": "succeeded", "failed": "failed", "stopped": "failed"}.get(execution.end)
        ends = {each.end for each in self._executions[execution.token]}
        # A success of any attempt takes precedence, and so does work in flight, which has no result.
        allowed = {reported} | {result for end, result in EARLIER_RESULTS.items() if end in ends}
        self.require(run["reported_result"] in allowed, f"{job_id} is shown with the result {run['reported_result']}")

    def check_retries(self, job_id, run):
        """Check that a Failed task has used every attempt of its policy. Only a call or a refusal uses one."""
        job, reasons = self.jobs[job_id], [each["reason"] for each in run["attempts"]]
        self.counts["runs with an attempt that did not start"] += "not_started" in reasons
        if run["state"] != "Failed" or job.kind == "webhook" or job.cancelled or job.in_doubt:
            return
        refusals = [each for each in run["attempts"] if each["reason"] == "refused"]
        for refusal in refusals:
            had_no_other = self._lacked_fitting_worker(seconds(refusal["ended_at"]))
            self.require(had_no_other, f"{job_id} was refused although a worker accepts its arguments")
        if reasons[-1] == "refused":
            return
        if job.launches or not job.reruns:  # a rerun that expires returns to the earlier result
            used = job.launches + sum(each["claimed_at"] not in job.before_rerun for each in refusals)
            is_final = used == self._allowed_launches(job, self._executions[job.token][-1:]) or any(
                each.failed_permanently or each.raised_unlisted_after(job.timeout_s, -RACE_S)
                for each in self._executions[job.token][-1:]
            )
            self.require(is_final, f"{job_id} is Failed after {used} of its attempts")

    def _lacked_fitting_worker(self, at_s):
        return any(left_s - 1 <= at_s <= max(left_s, self._stepped_s) + RESTART_S for left_s in self._left_s)

    def _check_outcome(self, job_id, job, execution, attempt):
        """Check a task that exactly one stop request reached against the table of outcomes."""
        times_s = {
            "cancellation": execution.cancelled_s,
            "timeout": execution.started_s + (job.timeout_s or math.inf),
            "shutdown": execution.shutdown_s,
        }
        causes = [cause for cause, at_s in times_s.items() if at_s <= execution.ended_s + RACE_S]
        if len(causes) != 1 or execution.started_s < self._stepped_s:
            return
        (cause,), how = causes, execution.end
        if how == "returned":
            how += " aware" if execution.saw_stop else " unaware"
        # A worker polls for the end of handed-off work, so it can give up without having seen an end just before.
        is_last_moment = execution.ended_s >= execution.shutdown_s + STOP_WAIT_S - RACE_S
        if how == "stopped" and is_last_moment and attempt["reason"] == "interrupted":
            how = "ended by its worker"
        if execution.saw_stop or times_s[cause] < execution.ended_s - RACE_S:
            self.counts[f"{cause}: {how}"] += 1
            expected = OUTCOMES[how][cause != "cancellation"] if how in OUTCOMES else attempt["state"]
            self.require(attempt["state"] == expected, f"outcome: {cause}, {how}: {attempt['state']}: {job_id}")

    def is_settled(self, job_id, shown):
        """Return whether a job will launch no more."""
        running = [each for each in self._executions[self.jobs[job_id].token] if not each.end]
        if running:  # an overrun is Unknown until its late result arrives
            return all(each.behaviour == "hangs" for each in running)
        return shown.get("state") not in {"Scheduled", "Pending", "Active"}

    def overdue(self):
        """Return the tasks that are still running well after their timeout should have been reported."""
        return [
            each
            for job in self.jobs.values()
            for each in self._executions[job.token]
            if job.kind != "webhook" and job.timeout_s and not each.end and each.started_s > self._restored_s
            if self._now_s() > max(each.started_s, self._stepped_s) + job.timeout_s + UNCONFIRMED_S + 2 * RACE_S
        ]

    def check_overdue(self, execution, run):
        """Check that a task that outlasts its timeout is reported, and is not taken for stopped."""
        state = run and next(each["state"] for each in run["attempts"] if each["n"] == execution.attempt)
        self.counts["unconfirmed timeouts"] += 1
        self.require(state in {"Unknown", "Cancelling"}, f"job {execution.token} outlasts its timeout, but is {state}")

    def check_all_confirmed(self):
        """Check that late results were accepted, unless their worker died before it could store them."""
        for each in self.unconfirmed:
            is_lost = each.end != "ended by its worker" and each.worker_died_s < each.ended_s + RESTART_S
            self.require(each.body or is_lost, f"the result of job {each.token} was never recorded")

    def check_result(self, shown, run):
        """Require the value of a job's last successful attempt exactly if the job is Succeeded and has asked for it."""
        if not shown.get("call") or (shown["run_id"], shown["state"]) != (run["run_id"], run["state"]):
            return
        token, expected = shown["call"]["args"]["token"], None
        if shown["state"] == "Succeeded" and stores_result(token):
            expected = [token, max(each["n"] for each in run["attempts"] if each["state"] == "Succeeded")]
            self.counts["results"] += 1
        value = shown.get("result", {}).get("value")
        self.require(value == expected, f"{shown['id']} has the result {value}, not {expected}")

    def check_final_state(self, job_id, shown):
        """Check a job after all are due; `shown` has no state if the cluster does not have it."""
        job, state = self.jobs[job_id], shown.get("state")
        executions = self._executions[job.token]
        self.counts["pruned"] += state is None
        is_excused = job.cancelled or job.in_doubt or job.deadline_s or job.reruns or job.may_be_refused
        self.require(executions or is_excused, f"{job_id} never ran")
        self.require(state or job.may_be_pruned(self._now_s()), f"{job_id} was removed too early")
        self.require(self.is_settled(job_id, shown), f"invariant 11: {job_id} is still {state}")
        completed, warns = any(each.completed for each in executions), shown.get("maybe_delivered")
        has_lost_rerun = job.token in self._reopened and job.in_doubt  # a restore keeps a finished job as it was
        self.require(state != "Skipped" or not executions or warns or has_lost_rerun, f"{job_id} ran, but is Skipped")
        if job.kind == "webhook" and completed and job.token not in self._reopened:
            self.require(state in {None, "Succeeded"} or warns, f"invariant 21: {job_id} was delivered, but is {state}")
        for violation in promises.check_completion(state, completed=completed, returned=False, warns=False):
            self._report(f"{violation}: {job_id}")
