"""Bodies for `/v1/apply`, drawn from a seed and a variant number."""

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
"""Long enough to outlast the faults, and short enough that an outage's backlog drains within `SETTLE_S`."""
OVERLAPPING = "e"
NOTIFICATION_RULE = "news"
DEPENDENCY_CHAIN = "fghi"
"""The names of the schedules in `dependency_file`."""


def delivery_file(seed: int) -> dict[str, Any]:
    """Return an apply body with a webhook schedule, a notification rule and an endpoint for each."""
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
    """Return a frequent schedule with a random overlap policy, limits, jitter and catch-up."""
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
    """Return an apply body in which `g` runs after `f`, and `f` after `h` or `i`. `h` may be in shadow mode."""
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
    """Return the second tenant's apply body: schedules `a` and `b` in the shared default pool."""
    schedules = schedule_file(seed, variant + 100)["schedules"][:2]
    return {"schedules": [{**each, "namespace": NEIGHBOUR, "pool": "default"} for each in schedules]}


def schedule_file(seed: int, variant: int) -> dict[str, Any]:
    """Return an apply body with the interval schedules `a` to `c`, the cron schedule `d` and the pool `small`."""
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
    bounded = Random(f"{seed} keep {variant}")  # a separate generator leaves other draws unchanged
    for each in schedules:
        if bounded.randrange(3) == 0:
            each["keep"] = bounded.choice((1, 2, 5))
        each["on_unknown"] = Random(f"{seed} proofs {each['name']}").choice(("hold", "prove", "release"))
    minutely = {"namespace": HOME, "name": "d", "cron": "* * * * *", "command": {"argv": ["work", "d"]}}
    return {"pools": [{"name": "small", "limit": random.choice((1, 2))}], "schedules": [*schedules, minutely]}
