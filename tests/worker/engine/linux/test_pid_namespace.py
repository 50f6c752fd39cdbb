"""Which restarts of a container confirm the end of its predecessor. `tests/processes/containers` has real ones."""

from pathlib import Path

import pytest

from fencepost.worker.engine.linux import host, pid_namespace
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.linux.pid_namespace import proof_of_end

EARLIER = Container(1, init_ticks=10, worker_ticks=11, name="uid/containers/app", instance="aa")


@pytest.mark.parametrize(
    ("current", "proof"),
    [
        (Container(2, 20, 21, "uid/containers/app", "bb"), "kubelet"),
        (Container(1, 20, 21), "kernel"),
        (Container(2, 20, 21), None),
        (Container(2, 20, 21, "uid/containers/sidecar", "bb"), None),
        (Container(2, 20, 21, "uid/containers/app", "aa"), None),  # a namespace nested in the same container
        (Container(1, 10, 11, "uid/containers/app", "aa"), None),  # the same process started a worker again
    ],
)
def test_what_confirms_the_end(current, proof):
    found = proof_of_end(EARLIER, current)
    assert (found and found.split()[1]) == proof


def test_two_containers_without_names_are_not_restarts_of_one():
    assert proof_of_end(Container(1, 10, 11), Container(2, 20, 21, instance="bb")) is None


def test_a_namespace_of_another_kind_may_have_the_number():
    earlier = Container(Path("/proc/self/ns/uts").stat().st_ino, 10, 11)
    assert "reused" in proof_of_end(earlier, Container(2, 20, 21))


def test_other_processes_in_the_same_namespace_prevent_a_proof():
    assert proof_of_end(Container(1, 0, 0), Container(1, 0, 21)) is None


@pytest.mark.parametrize(
    ("earlier", "found", "may_be_survivor"),
    [
        ("app/aa", "proxy/cc", False),
        ("app/aa", "app/bb", False),
        ("app/aa", "app/aa", True),
        ("app/aa", None, True),
        (None, "proxy/cc", True),
    ],
)
def test_only_another_containers_mount_rules_a_process_out(monkeypatch, earlier, found, may_be_survivor):
    monkeypatch.setattr(host, "unrelated_processes", lambda _: [host.Process(7, 0, 7, 7, 12, "S", alive=True)])
    monkeypatch.setattr(pid_namespace, "_mount_of", lambda _: found)
    assert pid_namespace._finds_possible_survivor(Container(1, 10, 11, mount=earlier)) is may_be_survivor
