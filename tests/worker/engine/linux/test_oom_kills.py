"""When a cgroup's counter explains a death. `tests/processes/worker/test_out_of_memory.py` has real kills."""

import os
from pathlib import Path

import pytest

from fencepost.worker.engine.linux.oom_kills import SAMPLE_S, RecentKills, count_kills, find_counter
from fencepost.worker.engine.linux.survived_kills import SurvivedKills

V1 = "40 36 0:36 {} /cg/memory rw shared:9 - cgroup cgroup rw,memory\n"
V2 = "46 36 0:42 / /cg rw - cgroup2 cgroup2 rw,memory_recursiveprot\n"


@pytest.mark.parametrize(
    ("cgroups", "mounts", "counter"),
    [
        ("4:memory:/app\n0::/other\n", V2 + V1.format("/"), "/cg/memory/app/memory.oom_control"),
        ("4:memory:/pod/a\n", V1.format("/pod/a"), "/cg/memory/memory.oom_control"),
        ("4:memory:/pod/a\n", V1.format("/pod/b"), None),
        ("0::/\n", V2, "/cg/memory.events"),
        ("0::/fencepost-worker.service\n", V2, "/cg/fencepost-worker.service/memory.events"),
        ("0::/app.service/fencepost-k2x\n", V2, "/cg/app.service/memory.events"),
        ("0::/\n", "", None),
    ],
)
def test_the_counter_is_that_of_the_own_cgroup(tmp_path, cgroups, mounts, counter):
    (tmp_path / "cgroup").write_text(cgroups)
    (tmp_path / "mountinfo").write_text(mounts)
    assert find_counter(tmp_path) == (counter and Path(counter))


@pytest.mark.parametrize(
    ("text", "kills"), [("oom 7\noom_kill 2\noom_group_kill 1\n", 2), ("oom_kill_disable 1\n", None)]
)
def test_only_kills_count(tmp_path, text, kills):
    (tmp_path / "events").write_text(text)
    assert count_kills(tmp_path / "events") == kills


@pytest.mark.parametrize(
    ("counts", "exit_code", "explains"),
    [
        ([3, 4], -9, True),
        ([3, 4], 137, True),
        ([3, 4, 4], -9, True),  # it was slow to exit
        ([3, 4, 4, 4], -9, False),  # it survived that kill
        ([3, 3], -9, False),
        ([3, 4], 1, False),
        ([None, 4], -9, False),
        ([3, None], -9, False),
    ],
)
def test_only_a_recent_kill_explains_sigkill(counts, exit_code, explains):
    kills = RecentKills(iter(counts).__next__, 0.0)
    for step in range(1, len(counts) - 1):
        kills.sample(step * SAMPLE_S)
    assert kills.explain(exit_code) is explains


@pytest.mark.parametrize("then", ["dies", "survives", "exits", "new cgroup", "torn file"])
def test_a_kill_is_attributed_only_to_a_worker_that_did_not_outlive_it(tmp_path, then):
    counter, other = tmp_path / "events", tmp_path / "other"
    counter.write_text("oom_kill 1\n")
    worker = SurvivedKills(tmp_path, counter)
    worker.update()
    for each in (counter, other):
        each.write_text("oom_kill 2\n")
    match then:
        case "survives":
            worker.update()
        case "exits":
            worker.clear()
        case "new cgroup":
            other.replace(counter)
        case "torn file":
            os.truncate(tmp_path / "oom-kills.json", 9)
    assert SurvivedKills(tmp_path, counter).killed_pid == (os.getpid() if then == "dies" else None)
