"""Stored results become responses through the types that clients decode."""

from fencepost.models.runs import RunMoved
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.api.replies import result_reply


class Extended(RunMoved):
    added_later: int = 0


def test_result_of_an_older_release_keeps_its_order_and_gains_defaults():
    reply = result_reply(OpResult("done", again=True, detail={"state": "Pending", "run_id": "r"}), Extended)
    assert reply.body == b'{"state":"Pending","run_id":"r","again":true,"added_later":0}'


def test_committed_change_succeeds_even_if_its_result_does_not_match():
    reply = result_reply(OpResult("done", detail={"run_id": "r"}), RunMoved)
    assert (reply.status, reply.body) == (200, b'{"run_id":"r","again":false}')
