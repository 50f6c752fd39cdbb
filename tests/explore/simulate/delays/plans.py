"""Draws delay plans: obstacles of known lengths hold up every second occurrence of one schedule."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

PERIOD_MIN = 240
JOB_MIN = 20
LATE_MIN = 120
"""The `required_within` of some schedules."""
_LENGTHS_MIN = (10, 25, 45, 70, 140, 230, 250)
_MARGIN_MIN = 5  # the owner measures waits in minutes, and a new one has to begin again


def delay_plan(seed, shape, *rounds):
    """Each round is a list of obstacles with their minutes. They follow one another from the occurrence's time."""
    return Plan(
        seed, "delays", actions=(Action(0, "define", (shape,)), *(Action(1, "delay", (each,)) for each in rounds))
    )


def draw_delays(seed):
    random = Random(f"{seed} delays")
    shape = {"required": random.random() < 0.85}
    shape |= random.choice(({}, {}, {"idempotent": False}, {"idempotent": True}, {"idempotent": True}))
    if random.random() < 0.15:
        shape["catch_up"] = {"window_s": 3_600}
    if shape["required"] and random.random() < 0.25:
        shape["required_within_s"] = LATE_MIN * 60
    return delay_plan(seed, shape, *(_draw_obstacles(random) for _ in range(3)))


def _draw_obstacles(random):
    while True:
        kinds = random.choices(("outage", "freeze"), k=random.randrange(3))
        kinds += random.choice(([], ["unknown"], ["full_pool"], ["full_pool"], ["full_worker"]))
        obstacles = [[kind, random.choice(_LENGTHS_MIN)] for kind in kinds]
        total = sum(minutes for _, minutes in obstacles)
        counted = sum(minutes for kind, minutes in obstacles if not kind.startswith("full"))
        gaps = (total - 60, counted - 60, total - LATE_MIN, total - PERIOD_MIN)
        if 0 < total < PERIOD_MIN + 50 and min(map(abs, gaps)) >= _MARGIN_MIN:
            return obstacles
