"""Checks launches of one-off jobs against what callers were told. It imports no product code and reads no tables."""

from collections import Counter
from copy import copy
from dataclasses import dataclass

KEY_KEPT_S = 7 * 86_400


@dataclass
class Job:
    """An acknowledged job.

    Attributes:
        token: its argument, unique to the request that created it.
        ended_s: a lower bound of when it reached a final state.
        in_doubt: a restore came after its due time, so it must not launch.
    """

    token: int
    due_s: float
    deadline_s: int | None
    retention_s: int
    first_try_s: float = 0
    cancelled: bool = False
    in_doubt: bool = False
    ended_s: float | None = None

    def may_hide_another(self, token, first_try_s, restored_s):
        """Whether an earlier try of this submission can have created another job with the ID."""
        is_newer_conflict = token != self.token and first_try_s <= self.first_try_s
        return is_newer_conflict or self.first_try_s + self.retention_s <= restored_s

    def may_be_pruned(self, now_s):
        """Whether its retention can have ended."""
        if self.ended_s is not None:
            return now_s >= self.ended_s + self.retention_s
        return self.deadline_s is not None and now_s >= self.due_s + self.deadline_s + self.retention_s


class Oracle:
    """Tracks jobs by ID. Launches are facts, so unlike jobs they survive a restore."""

    def __init__(self, now_s, report):
        self.counts, self.jobs, self._launched = Counter(), {}, Counter()
        self._now_s, self._report, self._restored_s = now_s, report, 0
        self._created = set()

    def launches(self):
        return list(self._launched.elements())

    def require(self, holds, violation):
        """Report a violation unless the condition holds."""
        if not holds:
            self._report(violation)

    def submitted(self, body, first_try_s, reply, due_s):
        """Check the reply to a submission, and track the job if it is new."""
        job_id, token = body["id"], body["call"]["args"]["token"]
        known = self.jobs.get(job_id)
        outcome = reply.get("code") or ("created" if reply["created"] else "duplicate")
        self.counts[outcome] += 1
        if outcome in {"created", "job_outcome_unknown"}:
            is_doubtful = (
                outcome != "created" and known and known.may_hide_another(token, first_try_s, self._restored_s)
            )
            is_free = known is None or known.may_be_pruned(self._now_s())
            self.require(is_free or is_doubtful, f"{job_id} was forgotten too early")
            is_stale = first_try_s < max(self._restored_s, self._now_s() - KEY_KEPT_S)
            self.require(outcome == "created" or is_stale, f"{job_id} is unknown without cause")
        else:
            expected = known and ("duplicate" if known.token == token else "job_conflict")
            self.require(outcome == expected, f"{job_id} was answered {outcome}, not {expected}")
            self.require(known is None or due_s in {None, known.due_s}, f"{job_id} changed its due time")
            is_lost = known and known.first_try_s < first_try_s and (job_id, token, first_try_s) in self._created
            self.require(not is_lost, f"{job_id} was lost, but its retry was answered with an older job")
        if outcome == "created":
            self.jobs[job_id] = Job(token, due_s, body["deadline_s"], body["retention_s"], first_try_s)
            self._created.add((job_id, token, first_try_s))

    def cancelled(self, job_id):
        """Record that a job was reported Cancelled. The scripted worker never stops launched work."""
        job = self.jobs[job_id]
        self.counts["cancelled"] += 1
        self.require(not self._launched[job.token], f"{job_id} ran, but was reported Cancelled")
        job.cancelled, job.ended_s = True, job.ended_s or self._now_s() - 1

    def launched(self, job_id, token):
        """Check and count a launch, and return its job."""
        job, now_s = self.jobs[job_id], self._now_s()
        self._launched[token] += 1
        self.require(self._launched[token] == 1, f"{job_id} launched twice")
        self.require(token == job.token and not (job.cancelled or job.in_doubt), f"{job_id} must not launch: {job}")
        self.require(job.due_s <= now_s <= job.due_s + (job.deadline_s or now_s) + 1, f"{job_id} launched out of time")
        return job

    def snapshot(self):
        """Return a copy of the jobs that a backup now holds."""
        return {job_id: copy(job) for job_id, job in self.jobs.items()}

    def restored(self, snapshot):
        """Go back to a backup's jobs, of which those that are due may have run."""
        self.jobs, self._restored_s = {job_id: copy(job) for job_id, job in snapshot.items()}, self._now_s()
        for job in self.jobs.values():
            job.in_doubt = job.due_s <= self._restored_s
            self.counts["unfinished and due at a restore"] += job.in_doubt and job.ended_s is None

    def check_final_state(self, job_id, state):
        """Check a job after all are due; `state` is None if the cluster does not have it."""
        job = self.jobs[job_id]
        ran = self._launched[job.token]
        self.counts["pruned"] += state is None
        self.require(ran or job.cancelled or job.in_doubt or job.deadline_s, f"{job_id} never ran")
        self.require(state or job.may_be_pruned(self._now_s()), f"{job_id} was removed too early")
        self.require(not (ran and state in {"Skipped", "Cancelled"}), f"{job_id} ran, but is {state}")
        self.require(state not in {"Scheduled", "Pending"}, f"{job_id} is still {state}")
