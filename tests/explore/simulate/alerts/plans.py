"""Draws alert plans: several independent problems that overlap, beside routine events that must page nobody.

Each function yields (seconds after its start, action, arguments...) for work named `name`, as NAMESPACE/NAME.
"""

from random import Random

from tests.explore.simulate.alerts.bodies import BODIES, SUBSCRIPTIONS
from tests.explore.simulate.plan import Action, Plan

NAMESPACES = ("shop", "bank")
DAILY_S = 86_400
LASTS_S = 660


def _daily(random, name):
    yield 0, "schedule", name, DAILY_S
    yield 1, "run", name, random.choice(("fails", "interrupted", "proved"))
    if random.random() < 0.5:
        yield random.choice((20, 200)), random.choice(("rename", "prune_and_return")), name
    yield random.choice(((LASTS_S, "run", name, "succeeds"), (LASTS_S, "pause", name), (LASTS_S, "delete", name)))


def _backfill(random, name):
    """A later day of the backfill succeeds at once."""
    yield 0, "schedule", name, DAILY_S, {"cron": "0 0 * * *", "expect_s": 2 * DAILY_S}
    yield 1, "backfill", name, "succeeds", "fails", "succeeds"
    yield LASTS_S, random.choice(("rerun_oldest", "resolve_oldest")), name


def _other_rerun(random, name):
    """Two runs fail, and only the first is settled at once."""
    yield 0, "schedule", name, DAILY_S, {"overlap": "queue_all"}
    yield from ((at_s, "run", name, "fails") for at_s in (1, 6))
    yield 15, random.choice(("rerun_oldest", "rerun_oldest", "resolve_oldest")), name
    yield random.choice(((LASTS_S, "rerun_oldest", name), (LASTS_S, "run", name, "succeeds")))


def _mass_failure(random, name):
    """All but one recover soon, and then one of those fails again."""
    names = [f"{name}x{n}" for n in range(8)]
    for each in names:
        yield 0, "schedule", each, DAILY_S
        yield 1 + random.randrange(15), "run", each, "fails"
    yield from ((240, "run", each, "succeeds") for each in names[1:])
    yield 400, "run", names[1], "fails"


def _shared_task(_random, name):
    for at_s, each in ((0, f"{name}eu"), (200, f"{name}us")):
        yield at_s, "schedule", each, DAILY_S, {"task": "settle"}
        yield at_s + 1, "run", each, "fails"


def _frequent(random, name):
    yield 0, "schedule", name, random.choice((45, 74))
    yield 100, "behave", name, *random.choice((["fails"], ["interrupted"], ["fails", "fails", "fails", "succeeds"]))
    yield LASTS_S, "behave", name, "succeeds"


def _hang(random, name):
    yield 0, "schedule", name, 30, {"overlap": random.choice(("skip", "queue_one", "cancel_previous"))}
    yield 70, "behave", name, "hangs"
    yield LASTS_S, "behave", name, "succeeds"


def _falls_behind(_random, name):
    yield 0, "schedule", name, 40, {"overlap": "queue_all"}
    yield 1, "behave", name, "is slow"
    yield LASTS_S + 200, "behave", name, "succeeds"


def _missing_task(random, name):
    yield 0, "schedule", name, 60, {"is_missing": True, "catch_up": {"window_s": 120}}
    yield LASTS_S, random.choice(("pause", "delete")), name


def _lost(_random, name):
    yield 0, "schedule", name, DAILY_S
    yield 1, "run", name, "is lost"
    yield 330, "attest", name


def _relapse(random, name):
    yield 0, "jobs", name, 15, "fails"
    yield 280, "jobs", name, 30, "succeeds"
    yield random.choice((282, 400)), "jobs", name, 20, "fails"
    yield LASTS_S + 100, "rerun", name


def _rollout(random, name):
    yield 0, "jobs", name, random.choice((1, 12)), random.choice(("interrupted", "proved"))
    yield random.choice((50, 300)), "jobs", name, 1, "interrupted"


def _flood(_random, name):
    """More jobs fail than notifications can list, while a host is lost and other work fails."""
    yield from ((at_s, "jobs", name, 21, "fails") for at_s in (0, 3, 33, 63))
    for each, behaviour in ((f"{name}host", "is lost"), (f"{name}daily", "fails")):
        yield 0, "schedule", each, DAILY_S
        yield 10, "run", each, behaviour
    yield 2, "jobs", f"{name}task", 1, "fails"  # neither the first nor the last of its batch
    yield 330, "attest", f"{name}host"


def _expiry(_random, name):
    yield 0, "jobs", name, 12, "expires"


def _expired_key(_random, name):
    yield 0, "jobs", name, 10, "is rejected"
    yield LASTS_S, "behave", name, "succeeds"


def _brief_outage(_random, name):
    yield 0, "jobs", name, 10, "is rejected"
    yield 150, "behave", name, "succeeds"


def _blip(random, name):
    yield 0, "schedule", name, random.choice((74, 300))
    yield 1, "behave", name, random.choice(("fails", "interrupted", "proved")), "succeeds"


def _tolerated(_random, name):
    yield 0, "schedule", name, 60, {"expect_s": 600}
    yield 1, "behave", name, "fails", "fails", "fails", "fails", "succeeds"


def _usual_overlap(_random, name):
    yield 0, "schedule", name, 20
    yield 1, "behave", name, "is slow"


def _cancellation(_random, name):
    yield 0, "schedule", name, DAILY_S
    yield 1, "run", name, "hangs"
    yield 90, "cancel", name
    yield 200, "pause", name


def _few_failures(_random, name):
    yield 0, "jobs", name, 3, "fails"


PROBLEMS = {
    each.__name__[1:]: each
    for each in (
        *(_daily, _mass_failure, _shared_task, _frequent, _hang, _falls_behind),
        *(_missing_task, _lost, _relapse, _rollout, _expiry, _flood, _backfill, _other_rerun, _expired_key),
    )
}
ROUTINE = {
    each.__name__[1:]: each for each in (_blip, _tolerated, _usual_overlap, _cancellation, _few_failures, _brief_outage)
}


def plan_of(seed, incidents, disturbances=(), rules=()):
    """Return a plan in which these problems and routine events, and argumentless actions, begin at random times.

    `rules` are the scope, body and event types of rules beside the two pagers.
    """
    random = Random(f"{seed} incidents")
    actions = [Action(0, "subscribe", (scope, body, *kinds)) for scope, body, kinds in rules]
    actions += [Action(random.randrange(900), each) for each in disturbances]
    for n, incident in enumerate(incidents):
        start_s, name = random.randrange(400), f"{random.choice(NAMESPACES)}/{incident.replace('_', '')}{n}"
        steps = (PROBLEMS | ROUTINE)[incident](random, name)
        actions += [Action(start_s + at_s, kind, tuple(args)) for at_s, kind, *args in steps]
    return Plan(seed, "alerts", actions=tuple(sorted(actions, key=lambda each: each.at_s)))


def draw_alerts(seed):
    random = Random(f"{seed} alerts")
    problems = random.choices(list(PROBLEMS), k=random.randrange(3, 7)) if seed % 5 else []
    disturbances = random.choices(("failover", "receiver_outage"), k=random.randrange(3))
    routine = random.sample(list(ROUTINE), 2)
    rules = [(random.choice(("*", "shop")), random.choice(BODIES), kinds) for kinds in SUBSCRIPTIONS]
    disturbances += ["move_rules"] * random.randrange(2)
    return plan_of(seed, problems + routine, disturbances, rules)
