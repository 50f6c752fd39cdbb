"""No feature can take effect before its cluster version, where an older voter would diverge, without failing a test.

The version gate keeps new operations and fields out of older commands. Only replay checks the state machine's own
`commit.has(Feature.NAME)`, and only if some log of the previous version gives another result with the new behavior.
"""

import ast
from collections import defaultdict
from enum import Enum
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION, RELEASED_VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.versions import SINCE
from tests.support.processes import ROOT
from tests.upgrades.freeze import VERSIONS, record_version_scenarios, release_before
from tests.upgrades.replay import load_logs, replay
from tests.upgrades.test_replay import assert_same_replay, logs_of

pytestmark = [pytest.mark.host, pytest.mark.gate]

FEATURES = [feature for feature in Feature if feature.since >= 7]
STATE_MACHINE = ROOT / "runner" / "checkpoint"
GATED = set(SINCE.values())

NEEDS_GATED_DATA = {
    (
        "SETTLED_REPEATS",
        "apply/outstanding/outstanding_marks.py",
    ): "a skip stays outstanding without `ServedPeriod.dates`",
    ("REQUIRED_WORK", "tables/dependants/awaited.py"): "it reads outstanding work, which needs `ScheduleSpec.required`",
    ("RESOLUTIONS", "apply/runs/reports.py"): "it contradicts a resolution, which needs `Resolve` or `ResolveRange`",
}
"""The files whose checks of a gated feature cannot change an older command's result, each with the reason."""

NOT_GATED = """\
Nothing keeps Feature.{name} from taking effect before cluster version {since}. Do one of these:
- Map its new operations and fields to it in SINCE, in runner/checkpoint/ops/versions.py.
- Put its new behavior behind `commit.has(Feature.{name})` in runner/checkpoint/.
- Delete it, if it changes neither commands nor how they are applied."""
NOT_REPLAYED = """\
Feature.{name} is checked in {files}, but enabling it early changes no log of release {release}. \
No test would fail if that check were lost.
Add a function to tests/upgrades/version_{since}_scenarios.py, and list it with its arguments in that module's SCENARIOS \
(scenarios.py is an example). It must drive the checkpoint to where the old and new behavior differ. \
Release {release} runs it to produce the expected results, so it asserts nothing and uses only what that release has.
If the behavior needs data that only an operation or field in SINCE can store, no such scenario exists. Then list each \
file with that reason in NEEDS_GATED_DATA, in tests/upgrades/test_early_features.py."""


@cache
def files_by_feature():
    """Return the state machine's files that check each feature, by the feature's name."""
    found = defaultdict(set)
    for path in STATE_MACHINE.rglob("*.py"):
        text = path.read_text()
        if "Feature." not in text or path == STATE_MACHINE / "ops" / "versions.py":
            continue
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "Feature":
                found[node.attr].add(path.relative_to(STATE_MACHINE).as_posix())
    return found


@cache
def scenario_logs(version):
    """Return the logs of a cluster version's scenarios, as the real build of the release before it runs them."""
    if version <= RELEASED_VERSION:
        return load_logs(VERSIONS / str(version))
    with TemporaryDirectory() as folder:
        record_version_scenarios(version, Path(folder))
        return load_logs(Path(folder))


def older_logs(version):
    """Yield the logs that the release before a cluster version wrote, with those most likely to differ first."""
    yield from scenario_logs(version).items()
    yield from logs_of(release_before(version)).items()


def changes_a_replay(feature, logs):
    """Return whether enabling a feature one version early changes the results or rows of one of these logs."""
    for name, log in logs:
        with patch.object(feature, "since", feature.since - 1):
            is_changed = replay(log) != log
        if is_changed:
            assert_same_replay({name: log})  # otherwise the difference has another cause
            return True
    return False


def is_gated(feature):
    """Return whether older commands lack its data. Below the lowest running version, no new command can add any."""
    is_exempt = any(name == feature.name for name, _ in NEEDS_GATED_DATA)
    return feature in GATED or (is_exempt and feature.since <= LOWEST_RUNNING_VERSION)


def missing_coverage(feature, logs):
    """Return what a developer must add so that a test notices if the feature takes effect early, or None."""
    files = files_by_feature()[feature.name]
    if is_gated(feature):
        files = {file for file in files if (feature.name, file) not in NEEDS_GATED_DATA}
        if not files:
            return None
    if not files:
        return NOT_GATED.format(name=feature.name, since=feature.since)
    if changes_a_replay(feature, logs):
        return None
    release = release_before(feature.since)
    return NOT_REPLAYED.format(name=feature.name, since=feature.since, files=", ".join(sorted(files)), release=release)


@pytest.mark.parametrize("feature", FEATURES, ids=lambda feature: feature.name)
def test_a_feature_is_gated_or_changes_a_replay_when_enabled_early(feature):
    if advice := missing_coverage(feature, older_logs(feature.since)):
        pytest.fail(advice, pytrace=False)


@pytest.mark.parametrize("version", sorted({feature.since for feature in FEATURES}))
def test_the_scenarios_of_a_version_replay_as_the_release_before_it_runs_them(version):
    assert_same_replay(scenario_logs(version))


def test_each_exemption_is_for_a_check_of_a_gated_feature():
    checks = {
        (feature.name, file) for feature in filter(is_gated, Feature) for file in files_by_feature()[feature.name]
    }
    assert NEEDS_GATED_DATA.keys() <= checks


@pytest.mark.parametrize("gated", [set(), {Feature.REPAIRED_RULES}], ids=["ungated", "gated"])
def test_a_checked_feature_without_a_scenario_is_reported(gated, monkeypatch):
    monkeypatch.setitem(globals(), "GATED", gated)
    feature = Feature.REPAIRED_RULES
    unrelated = [(name, log) for name, log in scenario_logs(7).items() if "dependant_after_a_catch_up" in name]
    assert unrelated
    assert "Add a function to tests/upgrades/version_7_scenarios.py" in missing_coverage(feature, unrelated)


def test_a_feature_that_is_neither_gated_nor_checked_is_reported():
    class Forgotten(Enum):
        UNCHECKED = 1

    Forgotten.UNCHECKED.since = 7
    assert "Nothing keeps Feature.UNCHECKED" in missing_coverage(Forgotten.UNCHECKED, ())
