"""A step of a large pruning reads only some of the omitted schedules, and decides as if it had read them all."""

import random
from unittest.mock import patch

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.deployment import inventory, pruning
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Origin, Pruning, Review, SetEnabled
from fencepost.runner.management.deployment.large_pruning import begin_search
from fencepost.runner.schedule_spec import After, Cron, Every, Manual, Once
from fencepost.worker.protocol import CommandTarget, TaskTarget
from tests.support.checkpoint import owned_checkpoint, spec

OURS, THEIRS = Origin("file", "shop"), Origin("client", None)
STORED = [f"s{n:02}" for n in range(40)]


def definition(name, program=None, after=None):
    trigger = After(after) if after else Every(60)
    return spec(name, schedule_id=f"id-{name}", target=CommandTarget(argv=(program or name,)), trigger=trigger)


def with_suspects(db, op):
    if (search := begin_search(db, op)) is None:
        return op
    while not search.scan.is_done:
        search.read_slice(db)
    return replace(op, pruning=replace(op.pruning, suspects=search.suspects))


def deploy_randomly(seed, prepare=lambda _, op: op, linked=0.1):
    """Return the result of each step of a random deployment."""
    rng, driver = random.Random(seed), owned_checkpoint()
    names = rng.sample(STORED, len(STORED))
    for index, name in enumerate(names):
        after = rng.choice(names[:index]) if index and rng.random() < linked else None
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
    op = prepare(driver.db, Apply(driver.operation(), (), tuple(declared), origin=OURS, pruning=scope))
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


def summarize(results):
    """Return the outcome, whether it followed other steps, and what was deleted."""
    deleted = sorted(each["name"] for result in results for each in result.detail.get("deleted", ()))
    return results[-1].reason or results[-1].kind, len(results) > 1, deleted


@pytest.mark.parametrize("seeds", [range(16), pytest.param(range(16, 300), marks=pytest.mark.exhaustive)], ids=len)
def test_the_owners_search_changes_no_outcome(seeds, monkeypatch):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 3)
    outcomes = set()
    for seed in seeds:
        linked = 0.6 if seed % 2 else 0.1
        searched = summarize(deploy_randomly(seed, with_suspects, linked))
        assert searched == summarize(deploy_randomly(seed, linked=linked)), seed
        outcomes.add(searched[0])
    assert outcomes >= {"done", "has_dependants", "unconfirmed_deletions"}


def test_a_large_fan_of_dependants_is_pruned_with_its_upstreams(monkeypatch):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 3)
    driver, upstreams = owned_checkpoint(), [f"a{n}" for n in range(10)]
    stored = [
        *map(definition, upstreams),
        *(definition(name, after=upstreams[n % 10]) for n, name in enumerate(STORED)),
    ]
    assert driver.do(Apply(driver.operation(), (), tuple(stored), origin=OURS)).kind == "done"
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    op = with_suspects(driver.db, Apply(driver.operation(), (), (), origin=OURS, pruning=scope))
    results = [driver.do(op)]
    while results[-1].kind == "partial":
        results.append(driver.do(op))
    assert summarize(results) == ("done", True, upstreams + STORED)


def test_a_schedule_that_a_later_step_prunes_releases_its_id_of_once(monkeypatch):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    driver, monthly = owned_checkpoint(), {"trigger": Cron("0 0 1 * *"), "once": Once("rent", "month")}
    stored = (*map(definition, STORED), replace(definition("z"), idempotent=False, **monthly))
    assert driver.do(Apply(driver.operation(), (), stored, origin=OURS)).kind == "done"
    successor = replace(definition("new"), idempotent=False, **monthly)
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    assert driver.do(Apply(driver.operation(), (), (successor,), origin=OURS, pruning=scope)).kind == "partial"


def test_a_dependant_that_appears_after_the_search_keeps_its_upstream(monkeypatch):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 3)
    driver = owned_checkpoint()
    for name in STORED:
        driver.do(Apply(driver.operation(), (), (definition(name),), origin=OURS))
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    op = with_suspects(driver.db, Apply(driver.operation(), (), (), origin=OURS, pruning=scope))
    assert op.pruning.suspects == ()
    driver.apply(definition("theirs", after=STORED[-1]))
    while (result := driver.do(op)).kind == "partial":
        assert STORED[-1] not in str(result.detail)
    assert result.reason == "has_dependants"


@pytest.mark.parametrize("origin", [UNSET, THEIRS], ids=["without a source", "edited by hand"])
def test_the_search_finds_the_original_of_a_copy_among_many_schedules(monkeypatch, origin):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    driver, original = owned_checkpoint(), spec("z", schedule_id="id-z", target=TaskTarget("pay", {"n": 1}))
    for name in STORED:
        driver.do(Apply(driver.operation(), (), (definition(name),)))
    if origin is not UNSET:
        driver.do(Apply(driver.operation(), (), (original,), origin=OURS))
    driver.do(Apply(driver.operation(), (), (replace(original, retention_s=86_400),), origin=origin))
    copy = spec("new", schedule_id="id-new", target=TaskTarget("pay", {"n": 2}))
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    op = with_suspects(driver.db, Apply(driver.operation(), (), (copy,), origin=OURS, pruning=scope))
    assert op.pruning.suspects == ("id-z",)
    result = driver.do(op)
    assert "demo/z" in str(result.detail)
    assert result.reason == ("possible_duplicate" if origin is UNSET else None)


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


@pytest.mark.parametrize("is_searched", [False, True])
@pytest.mark.parametrize(("after", "reason"), [(STORED[-1], "has_dependants"), (None, "strict")])
def test_the_last_schedule_of_a_large_set_can_refuse_the_first_step(monkeypatch, after, reason, is_searched):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    driver = owned_checkpoint()
    for name in STORED:
        driver.do(Apply(driver.operation(), (), (definition(name),), origin=OURS))
    if after is None:
        driver.do(SetEnabled(driver.operation(), "demo", STORED[-1], enabled=False))
    scope = Pruning({"file": ("demo",)}, any_source=False, rules="all", limit=None)
    review = Review(revision=1_000, is_strict=True)
    op = Apply(driver.operation(), (), (definition("new", after=after),), origin=OURS, pruning=scope, review=review)
    assert driver.do(with_suspects(driver.db, op) if is_searched else op).reason == reason
