"""An edit between values that are equal in Python, such as 1, 1.0 and true, is an edit."""

from itertools import permutations

import msgspec
import pytest

from fencepost.runner.checkpoint.tables import queries
from tests.support.live_management import NAME, change, live_cluster
from tests.support.management import decoded

PLACES = {
    "argument": lambda value: {"call": {"task": "charge", "args": {"n": value}}},
    "nested argument": lambda value: {"call": {"task": "charge", "args": {"n": [{"m": value}]}}},
    "parameter": lambda value: {"call": {"task": "charge"}, "params": {"n": {"default": value}}},
}
CASES = [
    (place, old, new)
    for place in PLACES
    for old, new in permutations([1, True] if place == "parameter" else [1, True, 1.0], 2)
]


def body(place, value):
    return {"schedules": [{**NAME, "every_s": 60, **PLACES[place](value)}]}


@pytest.mark.parametrize(("place", "old", "new"), CASES)
async def test_next_run_gets_the_new_value(place, old, new):
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", body(place, old), 1)
    assert decoded(await change(owner, "/v1/apply", body(place, new), 2, dry_run="true"))["changes"] == ["demo/tick"]
    outcomes = [
        decoded(await change(owner, "/v1/apply", body(place, new), n))["schedules"][0]["outcome"] for n in (3, 4)
    ]
    assert outcomes == ["changed", "unchanged"]
    run = queries.run(owner.db, decoded(await change(owner, "/v1/trigger", NAME, 5))["run_id"])
    expected = [{"m": new}] if place == "nested argument" else new
    assert msgspec.json.encode(queries.target(owner.db, run.digest).args["n"]) == msgspec.json.encode(expected)


async def test_cluster_version_2_still_ignores_the_edit():
    owner, _, live = live_cluster()
    live.old_rules = 2
    await change(owner, "/v1/apply", body("argument", 1), 1)
    assert (
        decoded(await change(owner, "/v1/apply", body("argument", True), 2))["schedules"][0]["outcome"] == "unchanged"
    )
