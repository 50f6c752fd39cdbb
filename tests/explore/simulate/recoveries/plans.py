"""Draws recovery plans: a few days of payments and incidents, with sessions of `fencepost recover` among them."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

DAY_S = 86_400
DUE_S = 120
"""When the first day's payment is due. Later ones follow at the same time of day."""
EVENING_S = 420
CHAIN = ("load", "payout", "receipt")
WORKERS = 2
SCRIPTS = (
    ("slow",),
    ("slow",),
    ("pays early",),
    ("pays early",),
    ("pays late",),
    ("refused", "refused"),
    ("refused", "refused", "pays late"),
    ("refused", "refused", "times out", "refused"),
    ("times out", "refused"),
    ("fails halfway", "refused"),
)
"""The behaviours of a run's launches, after which it is quick. No automatic retry repeats a payment."""
FAILURES = (("refused", "refused"), ("times out", "refused"))


def draw_recoveries(seed):
    random = Random(f"{seed} recoveries")
    has_once = random.random() < 0.4
    chain = {
        name: {"required": random.random() < 0.5, "once": has_once and random.random() < 0.8}
        for name in CHAIN[: random.choice((1, 2, 2, 3, 3))]
    }
    settings = {
        "attempts": random.choice((1, 2)),
        "idempotent": random.choice((None, False)),
        "on_unknown": random.choice(("hold", "hold", "release")),
        "overlap": random.choice(("skip", "skip", "queue_all")),
    }
    steps = [(0, "define", chain, settings)]
    for day in range(random.randint(1, 3)):
        due_s = DUE_S + day * DAY_S
        if day:
            is_missed = random.random() < 0.2
            steps.append((due_s - DAY_S + EVENING_S, "night", due_s + (DAY_S / 4 if is_missed else -60)))
            due_s += is_missed * (DAY_S / 4 + 60)
        steps += [(due_s + at_s, *step) for at_s, *step in _draw_day(random, day, list(chain))]
        if due_s != DUE_S + day * DAY_S:
            break
    steps.sort(key=lambda step: step[0])
    actions = (Action(round(at_s, 2), kind, tuple(args)) for at_s, kind, *args in steps)
    # With a bank, a worker's successor can confirm that its work has stopped.
    return Plan(seed, "recoveries", bank=random.random() < 0.3, actions=tuple(actions))


def _draw_day(random, day, names):
    """Yield steps whose times count from the day's due time."""
    for name in names:
        for _ in range(random.choice((0, 1, 1, 2))):
            yield -30, "script", name, random.choice(SCRIPTS)
    if random.random() < 0.5:
        scripts = random.choice((SCRIPTS, FAILURES))
        is_required = random.random() < 0.5
        for number in range(random.randint(1, 6)):
            yield random.uniform(-5, 5), "submit", f"refund-{day}-{number}", random.choice(scripts), is_required
    for _ in range(random.choice((0, 0, 1, 2))):
        yield random.uniform(1, 30), "cancel", random.randrange(100), random.random() < 0.3, random.random() < 0.7
    for _ in range(random.choice((0, 1, 1, 2))):
        yield random.uniform(1, 60), random.choice(("kill", "lose_host", "lose_host", "cut_off")), random.randrange(100)
    if random.random() < 0.15:  # hosts are lost with the work of two processes, which takes two checks
        yield 5, "kill", 0
        yield from ((10, "submit", f"refund-{day}-late{number}", ("slow",), False) for number in range(3))
        yield from ((30, "lose_host", 0) for _ in range(WORKERS))
    yield random.uniform(100, 400), "reconnect"
    for _ in range(random.choice((0, 1, 1, 2))):
        yield from _draw_session(random, random.uniform(70, 300), names)
    if random.random() < 0.3:
        yield random.uniform(200, 400), "finish_by_hand"
    if random.random() < 0.3:  # before any session, which would resolve the work
        yield 20, "trigger", random.choice(names), (), False
        yield 60, "catch_up"


def _draw_session(random, at_s, names):
    habits = {
        "think_s": random.choice((0, 1, 8)),
        "postpones": random.choice((0, 0, 0.3)),
        "quits": random.choice((0, 0, 0, 0.1)),
        "trusts_errors": random.random() < 0.5,
    }
    yield at_s, "recover", random.choice((None, None, "", random.choice(names), names[0])), habits
    for _ in range(random.choice((0, 1, 1, 2))):
        script = random.choice((("pays late",), ("pays late",), (), *SCRIPTS))
        yield at_s + random.uniform(-30, 20), "trigger", random.choice(names), script, random.random() < 0.2
    for _ in range(random.choice((0, 0, 1, 2))):
        yield at_s + random.uniform(-1, 40), random.choice(("failover", "lose_reply"))
