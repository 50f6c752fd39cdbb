"""The liveness half of invariant 26: what must have happened to pods and remote jobs once the faults have stopped."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from fencepost.worker.engine.pods.manifest import attempt_of
from tests.promises import ENDED

if TYPE_CHECKING:
    from tests.explore.simulate.world import World


def outstanding_elsewhere(world: World) -> Iterator[str]:
    """Describe each finished job whose result is not recorded, and each pod that outlasts its attempt."""
    rows, kubernetes = world.checker.rows, world.kubernetes
    pods = {attempt_of(pod) for pod in kubernetes.pods.values()}
    for key, row in rows.attempts.items():
        work = kubernetes.machine.works.get(key)
        if (work is None and key not in pods) or key[0] in rows.forgotten or not _has_worker(world, row["namespace"]):
            continue
        if row["state"] in ENDED:
            if key in pods:
                yield f"invariant 26: the pod of {key} is left behind"
        elif work is not None and not work.alive and row["generation"] == rows.head["generation"]:
            yield f"invariant 26: {key} has finished, and is {row['state']} {row['reason']}"


def _has_worker(world: World, namespace: str) -> bool:
    return any(scope is None or namespace in scope for scope in map(world.scope_of, world.workers))
