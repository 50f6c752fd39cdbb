"""Draws operations plans. Schedule definitions are part of the plan, so a saved plan does not depend on this module."""

from dataclasses import replace
from random import Random

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from tests.explore.simulate.operations.timetable import START_S, ZONE, timestamp
from tests.explore.simulate.plan import Action, Plan

LENGTH_S = 3_600
FORGOTTEN_S = 32 * 86_400  # longer than a deleted schedule is remembered


def draw_operations(seed):
    """Draw two schedules, and several operator workflows that interleave on them."""
    random = Random(f"{seed} operations")
    steps = [(1, "apply", name, _definition(random)) for name in "ab"]
    if "cron" in steps[0][3] and random.random() < 0.4:
        steps.append((2, "apply", "child", {"after": "a", "overlap": "queue_all", "command": _command(1, "child")}))
    steps.insert(0, (0, "tzdata", random.choice(("behind", "ahead"))))
    version = LOWEST_RUNNING_VERSION if random.random() < 0.15 else None
    if version:
        steps.append((random.randrange(5, 290), "upgrade"))
    restores = random.random() < 0.3
    for _ in range(random.randrange(3, 8)):
        at_s = random.randrange(300, LENGTH_S)
        for step in random.choice(_workflows(random, random.choice("ab"), at_s, restores=restores)):
            steps.append((at_s, *step))
            at_s += random.randrange(1, random.choice((30, 400, 900)))
    # A restore is only safe with the tzdata of the backup or of the lost owner, which a second change could break.
    for _ in range(1 if restores else 3):
        steps.append((random.randrange(300, LENGTH_S), "tzdata", random.choice(("behind", "ahead"))))  # noqa: PERF401
    steps += _holds(Random(f"{seed} holds"), steps)
    steps += () if restores else list(_interruptions(Random(f"{seed} interruptions"), steps))
    actions = (Action(at_s, kind, tuple(args)) for at_s, kind, *args in sorted(steps, key=lambda step: step[0]))
    return Plan(seed, kind="operations", version=version, actions=tuple(actions))


def without_overrides(plan):
    """Return the plan without the options of its backfills, pauses and reruns, which cluster version 1 lacked."""
    without_options = {
        "backfill": lambda args: (*args[:3], {}),
        "disable": lambda args: args[:1],
        "rerun": lambda args: (args[0], False),
    }
    actions = (replace(each, args=without_options.get(each.kind, tuple)(each.args)) for each in plan.actions)
    return replace(plan, actions=tuple(actions))


def _holds(random, steps):
    """Yield holds that interrupt some of the backfills and reruns, and end by themselves or with `enable`."""
    for at_s, _, name, *_ in [step for step in steps if step[1] in {"backfill", "rerun"} and random.random() < 0.25]:
        held_s, duration_s = at_s + random.randrange(1, 60), random.randrange(60, 2_400)
        is_timed = random.random() < 0.5
        yield held_s, "disable", name, duration_s if is_timed else None, True
        if not is_timed:
            yield held_s + duration_s, "enable", name, random.random() < 0.5


def _interruptions(random, steps):
    """Yield steps that stop some of the backfills and reruns, or lose one of their runs."""
    for at_s, _, name, *_ in [step for step in steps if step[1] in {"backfill", "rerun"} and random.random() < 0.3]:
        if random.random() < 0.5:
            yield at_s + random.randrange(1, 700), "stop backfill", name
        else:
            yield at_s - 1, "lose", name
            yield at_s + random.randrange(700, 2_000), "attest"


def _workflows(random, name, at_s, *, restores):
    first_s = at_s - random.randrange(600, 2_400)
    options = {key: True for key, odds in (("include_skipped", 0.6), ("force", 0.1)) if random.random() < odds}
    backfill = ("backfill", name, first_s, first_s + random.randrange(900, 3_600), options)
    fix = ("edit", name, {"command": _command(random.choice((5, 40)), f"fix {at_s}")})
    move = ("edit", name, _trigger(random))
    disable, enable = ("disable", name), ("enable", name, random.random() < 0.7)
    pause, delete, reapply = ("disable", name, random.randrange(60, 1_200)), ("delete", name), ("reapply", name)
    rerun = ("rerun", name, random.random() < 0.2)
    recovery = [
        [("backup",), ("restore",), ("attest",), backfill],
        [("backup",), random.choice((backfill, move, fix)), ("restore",), ("attest",), backfill],
        [("fail", name), ("failover",), ("backup",), rerun, ("restore",), rerun, ("attest",)],
    ]
    return [
        [backfill],
        [("lose reply",), backfill, backfill],
        [fix],
        [move, backfill],
        [disable, fix, enable],
        [disable, random.choice((move, ("failover",))), enable, backfill],
        [pause, random.choice((fix, enable, ("failover",))), backfill],
        [pause, delete, random.choice((("failover",), ("outage", 600)))],
        [pause, delete, reapply, random.choice((disable, backfill))],
        [delete, reapply, backfill],
        [delete, ("outage", random.choice((600, FORGOTTEN_S))), reapply, backfill],
        [("rename", name, name + "2"), ("rename", name + "2", name), backfill],
        [("lose", name), ("failover",), ("attest",), backfill],
        [("fail", name), ("lose reply",), rerun],
        [("outage", random.randrange(100, 2_500)), backfill],
        [("edit", name, {"shadow": True}), ("edit", name, {"shadow": False}), backfill],
        *(recovery * 3 if restores else ()),
    ]


def _definition(random):
    optional = {"max_runs": random.choice((2, 5)), "keep": 2, "retention_s": 900}
    return {
        **_trigger(random),
        "overlap": random.choice(("skip", "skip", "queue_one", "queue_all", "allow")),
        "catch_up": {
            "policy": random.choice(("all", "all", "latest", "none")),
            "window_s": random.choice((60, 1800, 1800)),
        },
        "command": _command(random.choice((5, 40, 100, 700)), f"job {random.randrange(10**6)}"),
        **{key: value for key, value in optional.items() if random.random() < 0.15},
    }


def _trigger(random):
    cron = {"cron": f"{random.choice((0, 5))}/10 * * * *"}
    every = {"every_s": random.choice((420, 600))}
    at = {"at": [timestamp(START_S + at_s) for at_s in sorted(random.sample(range(-390, LENGTH_S, 420), 3))]}
    # Other minutes than in UTC: editing the zone creates new occurrences, which must not share an identifying time.
    zoned = {"cron": f"{random.choice((1, 6))}/10 * * * *", "timezone": ZONE}
    return random.choice(
        (cron, cron, zoned, zoned, every, at, {"triggers": [every, {"at": [timestamp(START_S + 1_000)]}]})
    )


def _command(duration_s, tag):
    return {"argv": ["work", str(duration_s), tag]}
