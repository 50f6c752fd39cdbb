"""Draws chain plans: a tree of dependants grows between backfills and reruns, some of which fail or are lost."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

ROOT = "load"
STEP_S = 30
"""Long enough for a success to reach the end of the longest chain."""
P_LATE = 0.5
LATE_DAYS_AGO = 20
"""Keeps the days of late dependants apart from the other backfills."""


def draw_chains(seed):
    random = Random(f"{seed} chains")
    late = Random(f"{seed} late dependants")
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
        if late.random() < P_LATE:
            kind = late.choice(("trigger_late", "trigger_late", "resolve_and_undo"))
            outcome = late.choice(("succeeded", "succeeded", "failed", "lost"))
            steps.append((kind, LATE_DAYS_AGO - days_ago, late.choice(names[1:]), outcome))
    actions = (Action(n * STEP_S, kind, tuple(args)) for n, (kind, *args) in enumerate(steps))
    return Plan(seed, "chains", actions=tuple(actions))
