from fencepost.runner.admission.operations import fence_op, to_answers
from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.worker.protocol import Answer, Binding, FenceRequest


def test_a_fence_is_attributed_to_the_authenticated_worker() -> None:
    binding = Binding("c", 1, "demo", "s1", "o", "r1", 2, "node1", 3, "somebody", "i1", "l1", "d", "default")
    assert fence_op("w1", FenceRequest(binding)) == FenceOp("r1", 2, "worker_asked", "w1")


def test_op_results_map_to_final_answers() -> None:
    results = [OpResult("granted", token=7, again=True), OpResult("denied", "not_due"), OpResult("refused", "no_owner")]
    assert to_answers(results, refused="evidence").items == [
        Answer("granted", token=7),
        Answer("denied", "not_due"),
        Answer("evidence", "no_owner"),
    ]
