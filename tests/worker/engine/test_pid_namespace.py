"""Which restarts of a container confirm the end of its predecessor. `tests/processes/containers` has real ones."""

from pathlib import Path

import pytest

from fencepost.worker.engine.container import Container
from fencepost.worker.engine.pid_namespace import proof_of_end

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
