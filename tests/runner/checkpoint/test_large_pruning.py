"""A step of a large pruning reads only some of the omitted schedules, and decides as if it had read them all."""

import random
from unittest.mock import patch

import pytest
from msgspec import UNSET

from fencepost.runner.checkpoint.apply.deployment import inventory, pruning
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Origin, Pruning, Review, SetEnabled
from fencepost.runner.schedule_spec import After, Every, Manual
from fencepost.worker.protocol import CommandTarget
from tests.support.checkpoint import owned_checkpoint, spec

OURS, THEIRS = Origin("file", "shop"), Origin("client", None)
STORED = [f"s{n:02}" for n in range(40)]


def definition(name, program=None, after=None):
    trigger = After(after) if after else Every(60)
    return spec(name, schedule_id=f"id-{name}", target=CommandTarget(argv=(program or name,)), trigger=trigger)


def deploy_randomly(seed):
    """Return the result of each step of a random deployment."""
    rng, driver = random.Random(seed), owned_checkpoint()
    names = rng.sample(STORED, len(STORED))
    for index, name in enumerate(names):
        after = rng.choice(names[:index]) if index and rng.random() < 0.1 else None
        stored = definition(name, "shared" if rng.random() < 0.05 else None, after)
        origin = OURS if rng.random() < 0.9 else rng.choice([THEIRS, UNSET])
        assert driver.do(Apply(driver.operation(), (), (stored,), origin=origin)).kind == "done"
        if rng.random() < 0.05:
            driver.do(SetEnabled(driver.operation(), "demo", name, enabled=False))
    declared = [definition(name) for name in rng.sample(STORED, rng.randrange(2))]
    for n in range(rng.randrange(3)):
        after = rng.choice(STORED) if rng.random() < 0.2 else None
        declared.append(definition(f"new{n}", rng.choice([None, "shared", rng.choice(STORED)]), after))
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=rng.choice([None, rng.randrange(33, 40)]))
    op = Apply(driver.operation(), (), tuple(declared), origin=OURS, pruning=scope)
    results = [driver.do(op)]
    while results[-1].kind == "partial":
        results.append(driver.do(op))
    return results


def whole_group(db, _op, group, _new_digests, **_):
    query = "SELECT schedule_id FROM schedules WHERE namespace = ? AND set_name IS ? AND source IS ?"
    return {schedule_id for (schedule_id,) in db.execute(query, group)}


@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 300), marks=pytest.mark.exhaustive)], ids=len)
def test_each_step_has_the_result_that_reading_all_schedules_gives(seeds, monkeypatch):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 3)
    outcomes = set()
    for seed in seeds:
        results = deploy_randomly(seed)
        with patch.object(inventory, "_ids_to_prune", whole_group):
            assert results == deploy_randomly(seed), seed
        outcomes |= {each.reason or each.kind for each in results}
    assert outcomes >= {"partial", "done", "has_dependants", "unconfirmed_deletions"}


def test_a_refusal_names_the_first_dependant_of_the_upstream_whose_dependants_come_first():
    driver = owned_checkpoint()
    links = {"a": "y", "b": "x", "c": "y"}
    upstreams = (definition("x"), definition("y"))
    driver.do(Apply(driver.operation(), (), upstreams, origin=OURS))
    driver.apply(*(definition(name, after=upstream) for name, upstream in links.items()))
    detached = definition("a")

    manual = [spec(name, schedule_id=f"id-{name}", trigger=Manual()) for name in "xy"]
    assert driver.apply(detached, *manual).detail == {"schedule": "demo/c"}
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    refusal = driver.do(Apply(driver.operation(), (), (detached,), origin=OURS, pruning=scope))
    assert refusal.detail == {"schedule": "demo/c", "runs_after": "demo/y"}


@pytest.mark.parametrize(("after", "reason"), [(STORED[-1], "has_dependants"), (None, "strict")])
def test_the_last_schedule_of_a_large_set_can_refuse_the_first_step(monkeypatch, after, reason):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    driver = owned_checkpoint()
    for name in STORED:
        driver.do(Apply(driver.operation(), (), (definition(name),), origin=OURS))
    if after is None:
        driver.do(SetEnabled(driver.operation(), "demo", STORED[-1], enabled=False))
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    review = Review(revision=1_000, is_strict=True)
    op = Apply(driver.operation(), (), (definition("new", after=after),), origin=OURS, pruning=scope, review=review)
    assert driver.do(op).reason == reason
