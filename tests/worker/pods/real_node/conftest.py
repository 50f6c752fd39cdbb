"""Fixtures for tests on a real kubelet."""

import pytest

from tests.support.real_node import running_jobs, running_node


@pytest.fixture(scope="module")
def node():
    """A node that lasts for one test file, so that it uses no CPU during other tests."""
    with running_node() as running:
        yield running


@pytest.fixture
def jobs(node, tmp_path):
    """A voter and a worker that runs pods in a new namespace, with only the documented RBAC rules."""
    with running_jobs(node, tmp_path) as running:
        yield running
