"""What people apply: schedules drawn from the seed and from which variant of a file it is."""

from random import Random
from typing import Any

from tests.explore.simulate.receivers import TIMEOUT_MS
from tests.explore.simulate.tenants import HOME, NEIGHBOUR

RETRIES: tuple[dict[str, Any], ...] = (
    {"attempts": 1},
    {"attempts": 2, "backoff_ms": 100},
    {"attempts": 3, "backoff_ms": 300, "factor": 1.5, "max_ms": 400},
    {"attempts": 3, "backoff_ms": 200, "on_exit_codes": [3, -9]},
)
DELIVERY = "delivery"
DEADLINE_S = 600
"""Time enough for a delivery to arrive after all faults; what an outage leaves to send must be sent in `SETTLE_S`."""
OVERLAPPING = "e"
NOTIFICATION_RULE = "news"
DEPENDENCY_CHAIN = "fghi"
"""Schedules that run after each other, and those with a calendar, of which one may be in shadow."""


def delivery_file(seed: int) -> dict[str, Any]:
    """Return the body of an apply: a schedule of deliveries, which have all the time that they may need, and where to.

    Beside them a rule, whose notices somebody reads.
    """
    random = Random(f"{seed} delivery")
    endpoint = {
        "namespace": HOME,
        "name": "hook",
        "url": "https://hook.example",
        "sign_with": [],
        "timeout_ms": TIMEOUT_MS,
    }
    schedule = {
        "namespace": HOME,
        "name": DELIVERY,
        "every_s": random.choice((1, 2, 3)),
        "retry": {"backoff_ms": 200, "max_ms": 1_000},
        "deadline_s": DEADLINE_S,
        "webhook": {"endpoint": "hook", "body": str(seed)},
    }
    keep = random.choice((None, 1, 3))
    rule = {
        "namespace": HOME,
        "name": NOTIFICATION_RULE,
        "on": ["failed", "missed", "recovered", "unknown"],
        "body": "events",
    }
    return {
        "endpoints": [endpoint | {"places": random.choice((1, 3, 10))}, endpoint | {"name": NOTIFICATION_RULE}],
        "notify": [rule | {"endpoint": NOTIFICATION_RULE}],
        "schedules": [schedule | ({} if keep is None else {"keep": keep})],
    }


def overlapping_schedule(seed: int, variant: int) -> dict[str, Any]:
    """Return a schedule whose runs meet: a policy, its limits, jitter and catch-up, drawn from seed and variant."""
    random = Random(f"{seed} meeting {variant}")
    overlap = random.choice(("queue_one", "queue_all", "allow", "allow", "skip", "cancel_previous"))
    limits = {
        "queue_all": {"queue_limit": random.choice((1, 3))},
        "allow": {"max_concurrent": random.choice((1, 2, 3))},
    }
    return {
        "namespace": HOME,
        "name": OVERLAPPING,
        "every_s": random.choice((1, 1, 2)),
        "overlap": overlap,
        "jitter_ms": random.choice((0, 0, 700)),
        "catch_up": {"policy": random.choice(("latest", "all", "none")), "limit": random.choice((2, 5))},
        "retry": random.choice(RETRIES),
        "command": {"argv": ["work", OVERLAPPING, str(variant)]},
        **limits.get(overlap, {}),
    }


def dependency_file(seed: int, variant: int) -> dict[str, Any]:
    """Return the body of an apply: `g` after `f` after a schedule with a calendar, and `h` in shadow or not."""
    random = Random(f"{seed} following {variant}")

    def draw_schedule(name: str, **trigger: Any) -> dict[str, Any]:
        overlap = random.choice(("skip", "queue_all", "cancel_previous", "allow"))
        of = {"namespace": HOME, "name": name, "overlap": overlap, "retry": random.choice(RETRIES)}
        kept = {"keep": random.choice((1, 3))} if random.randrange(4) == 0 else {}
        return {**of, **trigger, **kept, "command": {"argv": ["work", name, str(variant)]}}

    schedules = [
        draw_schedule("f", after=random.choice("hhi")),
        draw_schedule("g", after="f"),
        draw_schedule("h", every_s=random.choice((1, 2)), shadow=random.randrange(3) == 0),
        draw_schedule("i", every_s=random.choice((2, 3))),
    ]
    random.shuffle(schedules)
    return {"schedules": schedules}


def neighbours_file(seed: int, variant: int) -> dict[str, Any]:
    """Return the body of an apply of the other tenant: schedules of the same names, in the pool that all share."""
    schedules = schedule_file(seed, variant + 100)["schedules"][:2]
    return {"schedules": [{**each, "namespace": NEIGHBOUR, "pool": "default"} for each in schedules]}


def schedule_file(seed: int, variant: int) -> dict[str, Any]:
    """Return the body of an apply: some schedules, drawn from seed and variant."""
    random = Random(f"{seed} file {variant}")
    schedules: list[dict[str, Any]] = [
        {
            "namespace": HOME,
            "name": name,
            "every_s": random.choice((1, 1, 2, 3)),
            "pool": random.choice(("default", "small")),
            "retry": random.choice(RETRIES),
            "overlap": random.choice(("skip", "skip", "cancel_previous")),
            "command": {"argv": ["work", name, str(variant)]},
        }
        for name in "abc"
    ]
    schedules[2]["retention_s"] = random.choice((2, 3600))
    bounded = Random(f"{seed} keep {variant}")  # a source of its own: what others draw stays as it is
    for each in schedules:
        if bounded.randrange(3) == 0:
            each["keep"] = bounded.choice((1, 2, 5))
        each["on_unknown"] = Random(f"{seed} proofs {each['name']}").choice(("hold", "prove", "release"))
    minutely = {"namespace": HOME, "name": "d", "cron": "* * * * *", "command": {"argv": ["work", "d"]}}
    return {"pools": [{"name": "small", "limit": random.choice((1, 2))}], "schedules": [*schedules, minutely]}
