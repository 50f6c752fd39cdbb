"""Draws edit plans: workers and a schedule are deployed in either order, with a renamed task or another pool."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

RELEASES = ("current", "renamed")


def draw_edits(seed):
    random = Random(f"{seed} edits")
    steps = (
        lambda: ("apply", random.choice(RELEASES), "default", random.choice(("quick", "quick", "fails"))),
        lambda: ("apply", random.choice(RELEASES), random.choice(("default", "unserved")), "quick"),
        lambda: ("deploy", random.choice(("w1", "w2")), random.choice(RELEASES)),
        lambda: ("deploy_at_permit", random.choice(("w1", "w2")), random.choice(RELEASES)),
        lambda: ("deploy_all", random.choice(RELEASES)),
        lambda: ("trigger",),
        lambda: random.choice((("failover",), ("kill", "w1"), ("attest",))),
    )
    actions, at_s = [Action(0, "schedule", (random.choice(("skip", "queue_one", "allow")),))], 0
    for _ in range(random.randrange(8, 16)):
        at_s += random.choice((0.01, 1, 7, 25))
        kind, *args = random.choice(steps)()
        actions.append(Action(round(at_s, 2), kind, tuple(args)))
    return Plan(seed, "edits", actions=tuple(actions))
