"""Draws job plans. Each submission carries its script, so a saved plan does not depend on this module."""

from itertools import count
from random import Random

from tests.explore.simulate.jobs.schedules import FIRST_TOKEN, WINDOW_S
from tests.explore.simulate.plan import Action, Plan

LENGTH_S = 600
LONGEST_DELAY_S = 403
WEEK_S = 7 * 86_400
WORKERS = ("w1", "w2")
_TASKS = (
    *("finishes", "finishes", "finishes anyway", "gives up", "raises", "hangs"),
    *("fails", "fails late", "fails permanently", "fails unlisted", "retries later"),
    *("overruns", "hands off", "hands off", "hands off a failure", "hands off an overrun"),
)
_RESPONSES = ("accepts", "accepts", "unavailable", "rejects", "loses reply", "too slow")


def draw_jobs(seed):
    """Draw interleaved workflows on job IDs that sometimes collide."""
    random, tokens, steps = Random(f"{seed} jobs"), count(), []
    restores = random.random() < 0.4
    for _ in range(14):
        at_s = random.randrange(1, LENGTH_S)
        job_id = f"Order-{random.randrange(24)}"
        for step in random.choice(_workflows(random, job_id, tokens, restores=restores)):
            if step[0] != "wait":
                steps.append((at_s, *step))
            at_s += step[1] if step[0] == "wait" else random.randrange(1, 18)
    steps += _reschedulings(Random(f"{seed} reschedulings"), steps)
    steps += _bulk_actions(Random(f"{seed} bulk actions"), tokens)
    steps += _late_claims(Random(f"{seed} late claims"), tokens)
    steps += _retries_now(Random(f"{seed} retries now"), steps, tokens)
    steps += _postponements(Random(f"{seed} postponements"), steps)
    steps += _sweeps(Random(f"{seed} sweeps"), max(step[0] for step in steps), tokens)
    actions = (Action(at_s, kind, tuple(args)) for at_s, kind, *args in sorted(steps, key=lambda step: step[0]))
    return Plan(seed, "jobs", actions=tuple(actions))


def _reschedulings(random, steps):
    """Move some delayed jobs to an earlier or later time, before or after they are due."""
    delayed = [(at_s, args[0]) for at_s, kind, *args in steps if kind == "submit" and args[1]["delay_s"]]
    return [
        (at_s + random.randrange(1, 45), "reschedule", job_id, random.choice((5, 60, 450)), random.random() < 0.15)
        for at_s, job_id in delayed
        for _ in range(random.choice((0, 1, 2)))
    ]


def _retries_now(random, steps, tokens):
    """End the waits of a job that asks for long ones, and ask the same of other jobs, whatever their state."""
    patient = {"kind": "async", "script": ["retries later"] * 3 + ["quick"], "attempts": 3, "timeout_s": None}
    added = [(random.randrange(1, LENGTH_S), "submit", "Patient", _job(random, next(tokens), 0) | patient, False)]
    submitted = [(at_s, args[0]) for at_s, kind, *args in (*steps, *added * 6) if kind == "submit"]
    added += [
        (at_s + random.randrange(1, 60), "retry_now", job_id, random.random() < 0.15)
        for at_s, job_id in submitted
        if random.random() < 0.5
    ]
    return [*added, *((random.choice(submitted)[0] + random.randrange(1, 60), "retry_all_now") for _ in range(2))]


def _postponements(random, steps):
    """Submit a job without a retry policy that raises `RetryLater`, and then does something else."""
    job = _job(random, FIRST_TOKEN - 1, 0) | {"kind": random.choice(("blocking", "async")), "attempts": None}
    job["script"] = ["retries later"] * random.choice((1, 3)) + [random.choice(_TASKS), "quick"]
    return [(random.choice(steps)[0], "submit", "Postponed", job, False)]


def _bulk_actions(random, tokens):
    """Rerun or cancel by ID prefix, and repeat each action twice under its key. One match keeps failing."""
    choices = (
        *(("rerun", "Failed,Quiesced"), ("rerun", "Failed,Quiesced,Cancelled,Skipped,Succeeded")),
        *(("cancel", "Scheduled,Pending"), ("cancel", "Scheduled,Pending,Active")),
    )
    steps = []
    for n, at_s in enumerate(sorted(random.sample(range(60, LENGTH_S), random.choice((0, 1, 3))))):
        action, state = random.choice(choices)
        failing = {"kind": "async", "script": ["fails", "fails", "fails", "quick"], "attempts": 1}
        steps.append((at_s - 50, "submit", f"Order-10{n}", _job(random, next(tokens), 0) | failing, False))
        steps.append((at_s, "bulk", action, random.choice(("Order-", "Order-1")), state))
        steps += [(at_s + random.randrange(1, 200), "resume_bulk", n) for _ in range(2)]
    return steps


def _late_claims(random, tokens):
    """In some plans, a freeze or an outage follows the claims of a job and a schedule, and may outlast their deadline."""
    if random.random() < 0.6:
        return []
    job = _job(random, next(tokens), 0) | {"deadline_s": WINDOW_S}
    steps = claims_then_freeze(job, random.choice(("async", "webhook")), random.choice((5, 35)))
    steps += random.choice(([], [(44, "outage", 5)], [(44, "outage", 500)]))
    at_s = random.randrange(1, LENGTH_S)
    return [(at_s + after_s, *step) for after_s, *step in steps]


def _sweeps(random, last_s, tokens):
    """Some plans end with a job that is submitted again, and is removed before that request is retried and its ID reused."""
    if random.random() < 0.75:
        return []
    fault = random.choice(
        ([], [(3, "failover")], [(3, "backup"), (5, "restore", False)], [(5, "cancel", "Swept", False)])
    )
    steps = sweep_then_removal(_job(random, next(tokens), 33), loses_reply=random.random() < 0.3)
    reuse = _job(random, next(tokens), 0) | {"retention_s": random.choice((150, WEEK_S, WEEK_S))}
    return [(last_s + after_s, *step) for after_s, *step in (*steps, *fault, (260, "submit", "Swept", reuse, False))]


def sweep_then_removal(job, *, loses_reply):
    """Return steps that submit a job twice, and retry the second request before and after the job's removal."""
    job = job | {"retention_s": WEEK_S}
    return [
        *((1, "submit", "Swept", job, False), (2, "submit", "Swept", job, loses_reply), (6, "retry", -1)),
        *((100, "outage", WEEK_S + 3_600), (250, "retry", -1)),
    ]


def claims_then_freeze(job, schedule_kind, frozen_s):
    """Return steps that claim a job and a scheduled run 40 s after they are due, and then withhold their permits."""
    return [
        *((0, "freeze"), (1, "submit", "Late", job, False), (1, "schedule", FIRST_TOKEN, schedule_kind)),
        *((42, "claim_and_freeze"), (42 + frozen_s, "unfreeze")),
    ]


def _workflows(random, job_id, tokens, *, restores):
    def submit(*delays_s):
        return "submit", job_id, _job(random, next(tokens), random.choice(delays_s)), random.random() < 0.15

    now, later, again = submit(0), submit(0, 33, LONGEST_DELAY_S), submit(0, 33)
    cancel, retry = ("cancel", job_id, random.random() < 0.15), ("retry", random.randrange(100))
    rerun, wait = ("rerun", job_id, random.random() < 0.25), ("wait", 30)
    drain, kill = ("drain", random.choice(WORKERS)), ("kill", random.choice(WORKERS))
    deploy = ("deploy", random.choice(("strict", "unloadable", "without tasks")))
    restore = ("restore", random.random() < 0.3)
    recovery = [
        [later, ("backup",), wait, restore, retry, ("attest",), ("unfreeze",), rerun],
        [("backup",), now, wait, restore, retry, again, ("unfreeze",)],
        [now, wait, ("backup",), rerun, wait, restore, ("unfreeze",), rerun],
        [later, ("backup",), wait, ("restore", True), cancel, ("unfreeze",)],
    ]
    return [
        [later, retry, again],
        [later, cancel, again],
        [now, wait, rerun, cancel, rerun],
        *[[now, cancel, wait, rerun]] * 3,
        *[[now, drain, wait, rerun]] * 3,
        [deploy, now, again, wait, rerun, wait, ("deploy", "current")],
        [deploy, drain, now, wait, wait, ("deploy", "current")],
        [now, kill, ("attest",), rerun],
        [now, random.choice((drain, ("failover",))), cancel, wait, rerun],
        [now, ("freeze",), random.choice((again, rerun, cancel)), wait, ("unfreeze",)],
        [later, ("outage", random.choice((100, 500, 8 * 86_400))), retry, again],
        *(recovery if restores else ()),
    ]


def _job(random, token, delay_s):
    kind = random.choice(("blocking", "blocking", "async", "webhook"))
    script = random.choices(_RESPONSES if kind == "webhook" else _TASKS, k=random.choice((1, 2)))
    return {
        "token": token,
        "kind": kind,
        "script": [*script, "quick"],
        "delay_s": delay_s,
        "timeout_s": random.choice((None, None, 12)),
        "attempts": random.choice((1, 3)),
        "jitter_s": 3 * (token % 2),
        "deadline_s": random.choice((None, None, 20)),
        "retention_s": random.choice((1, 150, 10**7, 10**7)),
    }
