"""Draws chain plans: a tree of dependants grows between backfills and reruns, some of which fail or are lost."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

ROOT = "load"
STEP_S = 30
"""Long enough for a success to reach the end of the longest chain."""


def draw_chains(seed):
    random = Random(f"{seed} chains")
    names, steps = [ROOT], []
    for days_ago in range(1, random.randrange(5, 9)):
        if len(names) < 3 or random.random() < 0.5:
            name = f"link{len(names)}"
            steps.append(("add", name, random.choice(names[-2:]), random.random() < 0.6))
            names.append(name)
        spoiled = {random.choice((ROOT, *names)): random.choice(("failed", "lost"))}
        steps.append(("backfill", days_ago, spoiled))
        spoiled = {name: "failed" for name in names if random.random() < 0.5}
        steps.append(random.choice((("rerun", spoiled), ("rerun", spoiled), ("attest",), ("failover",))))
    actions = (Action(n * STEP_S, kind, tuple(args)) for n, (kind, *args) in enumerate(steps))
    return Plan(seed, "chains", actions=tuple(actions))
