"""Fault plans with bursts of short runs, so that faults strike while workers hold offers or pace requests."""

from dataclasses import replace
from random import Random

from tests.explore.simulate.plan import Action, Plan, draw

BURST = "burst"
"""The schedule whose runs take milliseconds."""
STREAM_EVERY = 4


def draw_bursts(seed: int) -> Plan:
    """Draw a seed's fault plan with about a third of its actions, and add bursts with faults in their midst."""
    plan, random = draw(seed), Random(f"{seed} bursts")
    if seed % STREAM_EVERY == STREAM_EVERY - 1:
        return _stream_plan(plan, random)
    actions = [each for each in plan.actions if each.kind not in _OF_INCIDENTS and random.random() < 0.3]
    for at_s in (1.5, 4.0, 6.5):
        runs = plan.workers * plan.slots * 3 + 12
        actions.append(Action(at_s, "burst", (runs,)))
        if plan.tenants:
            actions.append(Action(at_s, "neighbour", ("burst", runs // 2)))
        for _ in range(random.randint(1, 2)):
            kind, *args = _fault(random, f"worker{random.randint(1, plan.workers)}")
            actions.append(Action(round(at_s + random.uniform(0.1, 0.4), 3), kind, tuple(args)))
    return replace(plan, wild=0.1, actions=tuple(sorted(actions, key=lambda action: action.at_s)))


def _stream_plan(drawn: Plan, random: Random) -> Plan:
    """Give one worker many slots and a steady stream of runs. The faults come once it has begun to pace."""
    actions = [Action(1.5, "stream", (200, 200))]
    for _ in range(random.randint(1, 3)):
        kind, *args = _fault(random, "worker1")
        actions.append(Action(round(random.uniform(2.15, 2.5), 3), kind, tuple(args)))
    actions.sort(key=lambda action: action.at_s)
    return Plan(drawn.seed, voters=drawn.voters, slots=64, power=drawn.power, cache=drawn.cache, actions=tuple(actions))


_OF_INCIDENTS = frozenset({"refuse", "last", "expect health"})  # they assume that nothing else goes wrong


def _fault(random: Random, worker: str):
    lasts_s = round(random.uniform(0.1, 1.5), 3)
    return random.choice(
        (
            ("kill worker", worker, "now", 1, lasts_s),
            ("kill worker", worker, "places", random.randint(1, 40), lasts_s),
            ("drain worker", worker, lasts_s),
            ("stall", worker, lasts_s),
            ("kill voter", "owner", "now", 1, lasts_s),
            ("stop voter", "owner", lasts_s),
            ("lose", "/v1/reports", random.choice((1, 3))),
            ("loss", 0.3, lasts_s),
            ("slow", worker, "owner", 2.0, 0.05),
            ("cancel", random.randrange(100)),
            ("freeze", lasts_s),
        )
    )


def burst_file(namespace: str):
    schedule = {"namespace": namespace, "name": BURST, "every_s": 10**7, "on_unknown": "release"}
    return {"schedules": [schedule | {"required": False, "command": {"argv": ["work", BURST]}}]}
