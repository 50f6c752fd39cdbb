"""Draws backlog plans: a series of incidents, each beside work that it must not hold up."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

INCIDENT_S = 200
BLOCKED_JOBS = 1_100


def draw_backlog(seed):
    random = Random(f"{seed} backlog")
    workers, slots = random.choice((1, 2)), random.choice((1, 2, 4))
    limit = random.choice((workers * slots, max(1, workers * slots - 1), 64))
    actions = [Action(0, "cluster", (workers, slots, limit))]
    incidents = (*random.sample((_crash, _hang, _batch, _bad_deliveries), 3), _neighbor)
    for n, incident in enumerate((*incidents, _blocked) if seed % 10 == 9 else incidents):
        start_s = 1 + n * INCIDENT_S
        steps = incident(random, min(limit, workers * slots))
        if random.random() < 0.3:
            steps.append((random.randrange(5, 100), "failover"))
        steps = sorted([*steps, (INCIDENT_S - 20, "recover")], key=lambda step: step[0])
        actions += [Action(start_s + at_s, kind, tuple(args)) for at_s, kind, *args in steps]
    return Plan(seed, "backlog", actions=tuple(actions))


def _crash(random, capacity):
    """Unknown jobs fill the pool."""
    return [(0, "tasks", capacity + random.randrange(3), "hangs", None), (random.randrange(5, 20), "crash")]


def _hang(random, capacity):
    """Running jobs fill the pool or the workers' slots, so that another job misses its deadline."""
    return [(0, "tasks", capacity, "hangs", None), (random.randrange(5, 20), "tasks", 1, "quick", 5)]


def _batch(random, capacity):
    """A batch shares its namespace with a schedule."""
    jobs = capacity * random.randrange(15, 25)
    return [(0, "schedule", True), (random.randrange(1, 10), "tasks", jobs, "quick", None), (45, "schedule", False)]


def _neighbor(random, capacity):
    """A batch and then a lone job run beside long jobs, while a slot is reserved for another namespace."""
    hanging = random.randrange(max(capacity - 2, 1))
    steps = [(0, "other_namespace"), (1, "tasks", hanging, "hangs", None)]
    return [*steps, (random.randrange(2, 20), "tasks", capacity * 4, "quick", None), (60, "tasks", 1, "quick", None)]


def _blocked(random, capacity):
    """Batches run between backlogs that no worker accepts, which exceed every limit of a scan."""
    backlogs = [("blocked", BLOCKED_JOBS, cause) for cause in random.sample(("task", "arguments"), 2)]
    batch = ("tasks", capacity * 4, "quick", None)
    return [(0, *backlogs[0]), (1, *batch), (2, *backlogs[1]), (3, *batch), (random.randrange(60, 120), *batch)]


def _bad_deliveries(random, _capacity):
    """Deliveries that are at fault themselves precede valid ones to the same endpoint."""
    faults = random.choice((["unsendable"], ["rejects"], ["unsendable", "rejects"]))
    steps = [(random.randrange(10), "deliver", random.choice(faults)) for _ in range(random.randrange(3, 8))]
    return [*steps, *((random.randrange(15, 100), "deliver", "quick") for _ in range(3))]
