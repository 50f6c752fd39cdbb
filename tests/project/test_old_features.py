"""No owner runs below `LOWEST_RUNNING_VERSION`, so only the replay of stored logs needs the features up to it."""

import re
from functools import cache

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from tests.support.processes import ROOT

OLD = {feature.name for feature in Feature if feature.since <= LOWEST_RUNNING_VERSION}
STATE_MACHINE = ("runner/checkpoint/apply/", "runner/checkpoint/states/", "runner/checkpoint/tables/")


@cache
def old_features_by_file():
    paths = (
        path for package in ("cluster", "runner", "worker", "fencepost") for path in (ROOT / package).rglob("*.py")
    )
    return {
        path.resolve().relative_to(ROOT).as_posix(): OLD.intersection(re.findall(r"\bFeature\.(\w+)", path.read_text()))
        for path in paths
    }


def test_only_the_state_machine_checks_an_old_feature():
    found = {file: names for file, names in old_features_by_file().items() if names}
    outside = {file: names for file, names in found.items() if not file.startswith(STATE_MACHINE)}
    assert outside == {}, "these features are always on: delete their checks, their other branches and SINCE entries"


def test_every_old_feature_is_still_checked():
    assert OLD.difference(*old_features_by_file().values()) == set(), "nothing checks these features: delete them"
