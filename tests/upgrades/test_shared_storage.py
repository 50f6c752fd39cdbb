"""Until the cluster version rises, the previous release and this build can take turns on the same checkpoint."""

import json

import pytest

from fencepost.cluster.entry import REGULAR
from fencepost.runner.checkpoint.tables.schema_upgrade import RETIRED_INDEXES, expected_objects
from tests.support.processes import ROOT
from tests.support.releases import PREVIOUS, fixtures_of, release_build, run_python
from tests.upgrades.freeze import HERE
from tests.upgrades.replay import load_logs

pytestmark = pytest.mark.host


def covering_logs(release):
    """Return a few logs that together use every operation type and fill every column that any log fills."""
    logs = [log for log in load_logs(fixtures_of(release)).values() if all(kind == "command" for kind, _ in log.steps)]
    features = [
        log.operations() | {(table, column) for table, rows in log.rows.items() for row in rows for column in row}
        for log in logs
    ]
    missing, chosen = set().union(*features), []
    while missing:
        log, covered = max(zip(logs, features, strict=True), key=lambda pair: len(pair[1] & missing))
        chosen.append(log)
        missing -= covered
    return chosen


def take_turns(folder, logs, builds, *, by_snapshot=False):
    """Have each build apply its share of every log; return the digests and the first log's indexes after each turn."""
    digests, indexes, snapshots = [], [], [None] * len(logs)
    for turn, build in enumerate(builds):
        jobs = []
        for n, (log, snapshot) in enumerate(zip(logs, snapshots, strict=True)):
            first, end = (len(log.steps) * each // len(builds) for each in (turn, turn + 1))
            jobs.append(
                {
                    "folder": str(folder / (f"{n}-{turn}" if by_snapshot else f"{n}")),
                    "cluster_id": log.cluster_id,
                    "entries": [(REGULAR + command).hex() for _, command in log.steps[first:end]],
                    "snapshot": snapshot if by_snapshot else None,
                }
            )
        (folder / "jobs.json").write_text(json.dumps(jobs))
        done = run_python(build, HERE / "store_driver.py", folder / "jobs.json")
        assert done.returncode == 0, done.stderr
        results = json.loads(done.stdout)
        digests.append([each["digests"] for each in results])
        indexes.append(results[0]["indexes"])
        snapshots = [each["snapshot"] for each in results]
    return digests, indexes


@pytest.fixture(scope="module")
def reference(tmp_path_factory):
    """The previous release's build and logs, and the digests and indexes that it has on its own."""
    old, logs = release_build(PREVIOUS), covering_logs(PREVIOUS)
    digests, indexes = take_turns(tmp_path_factory.mktemp("reference"), logs, [old] * 3)
    assert len({contents for _, contents in digests[-1]}) == len(logs) > 5
    return old, logs, digests, indexes[-1]


@pytest.mark.parametrize("by_snapshot", [False, True], ids=["same files", "snapshots"])
@pytest.mark.parametrize("order", ["old new old", "new old new"])
def test_both_builds_reach_the_digests_of_the_release(tmp_path, reference, order, by_snapshot):
    old, logs, expected, old_indexes = reference
    builds = [{"old": old, "new": ROOT}[name] for name in order.split()]
    digests, indexes = take_turns(tmp_path, logs, builds, by_snapshot=by_snapshot)
    assert digests == expected
    new_indexes = {name: sql for name, _, sql in expected_objects() if " INDEX " in sql}
    for build, found in zip(builds, indexes, strict=True):
        needed = old_indexes if build == old else new_indexes
        assert needed.items() <= found.items(), "each build has its own indexes, as it defines them"
        assert build == old or found.keys().isdisjoint(RETIRED_INDEXES)
