"""Names a hold on the cluster version in the refusals that it causes."""

from collections.abc import Iterator
from contextlib import contextmanager

from fencepost.cluster.http.problem import Problem
from fencepost.cluster.ports import Status
from fencepost.manual import cite, kubernetes
from fencepost.models.status.version_hold import RELEASE_HOLD, describe_holders
from fencepost.runner.management.api.ports import Voter


def name_hold(problem: Problem, status: Status, *, in_kubernetes: bool) -> Problem:
    """Reword the refusal of a request that needs a later cluster version, if upgrading the voters would not help."""
    holders = {
        voter.name: voter.held_version
        for voter in status.voters
        if voter.held_version is not None and voter.held_version <= status.cluster_version
    }
    if not holders:
        return problem
    release = kubernetes.RELEASE_HOLD if in_kubernetes else RELEASE_HOLD
    guide = kubernetes.UPGRADE_GUIDE if in_kubernetes else cite("docs/operate/upgrade.md")
    detail = (
        f"The change was not done: it needs a later cluster version than {status.cluster_version}, which is pinned by"
        f" {describe_holders(holders)}. {release}; that rules out a rollback. See {guide}."
    )
    return Problem(problem.status, problem.title, detail, problem.certainty, code=problem.code)


@contextmanager
def naming_hold(voter: Voter) -> Iterator[None]:
    """Apply `name_hold` to any such refusal that the block raises."""
    try:
        yield
    except Problem as problem:
        if problem.code != "upgrade_pending":
            raise
        raise name_hold(problem, voter.node.status(), in_kubernetes=voter.in_kubernetes) from None
