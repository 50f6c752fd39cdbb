"""One sample of every message between voters, and between workers and voters."""

from collections.abc import Iterator
from typing import Any, get_args

import msgspec

from fencepost.cluster import messages as voters
from fencepost.cluster.entry import COMPARE, CONFIGURE, NO_OP, REGULAR, Change, encode_change, encode_version_raise
from fencepost.worker import protocol as workers
from fencepost.worker.protocol.adoption import PodSummary
from fencepost.worker.protocol.declarations import Declarations
from fencepost.worker.protocol.history import HistoryMark, RollbackProof, Witnessed
from fencepost.worker.protocol.left_out import LeftOut
from fencepost.worker.protocol.offers import OfferRequest, Offers
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.slots import Places, Taken
from fencepost.worker.protocol.targets import PodTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm, ValueType
from fencepost.worker.protocol.worker_pod import WorkerPod
from tests.support.fake_owner import claim


def between_voters() -> Iterator[voters.Message]:
    """Yield a message of each kind between voters, with an entry of each kind."""
    change = Change("node2", "d" * 32, {"node1": "a" * 32, "node2": "b" * 32})
    entries = (REGULAR + b"command", NO_OP, encode_version_raise(2), CONFIGURE + encode_change(change), COMPARE)
    digest = bytes(range(32))
    yield voters.VoterStatus(7, 1, low=True, doubts=True, disk_bytes=(3, 2, 1), version_without_hold=2, slow_sync_ms=9)
    yield voters.Append(7, 6, 2, tuple((3, entry) for entry in entries), busy_ms=9, read_round=4)
    yield voters.Matched(7, read_round=4)
    yield voters.Conflict(5)
    yield voters.Alive()
    yield voters.RequestVote(7, 3, by_leader_transfer=True)
    yield voters.Vote()
    yield voters.Goodbye("it stops")
    yield voters.PreVote(7, 3)
    yield voters.WouldVote(4)
    yield voters.TimeoutNow()
    yield voters.Digests(((7, digest),), ((6, digest),))
    yield voters.Full()
    yield voters.Piece(7, 3, digest, 9, 4, 1, b"piece")
    yield voters.PieceKept(digest, 4, 9)


def with_workers() -> Iterator[Any]:
    """Yield a message of each kind between workers and voters, with a report and a target of each kind."""
    defaults = workers.SharedDefaults([{"name": '"x"'}], [0], [["id"]])
    targets: tuple[tuple[workers.Target, workers.Endpoint | None], ...] = (
        (workers.CommandTarget(("true",), {"KEY": workers.SecretName("key")}, "/", 1, "ann", "027", 64, 512, 9), None),
        (workers.WebhookTarget("shop"), workers.Endpoint("https://shop.example", 5, {"X-A": "b"}, ("key",))),
        (workers.TaskTarget("close", {"day": 1}, 5), None),
        (workers.TaskTarget("close", retry_on=("OSError",)), None),
        (workers.RemoteTarget("spark", "{}", 5), workers.Endpoint("https://spark.example", 5)),
        (PodTarget("report:4", ("report",), env={"A": "b"}, resources={"limits": {"cpu": 0.5}}, timeout_ms=5), None),
        (PodTarget(spec={"containers": [{"name": "a", "image": "b"}]}, namespace="jobs", labels={"a": "b"}), None),
        (
            workers.WebhookTarget("shop", method="PUT", secret_fields={"key": workers.SecretName("key")}),
            workers.Endpoint(workers.SecretName("address"), 5),
        ),
        (workers.TaskTarget("patch", {"row": {"id": 1, "name": "x"}}, unset={"row": {"name": "send"}}), None),
        (workers.TaskTarget("patch", {"row": {"id": 1}}, defaults={"row": defaults}), None),
        (workers.TaskTarget("store", {"data": "aGk="}, base64_args=("data",)), None),
    )
    of: dict[str, Any] = {"run_id": "r1", "attempt": 1, "incarnation": "i", "ledger": "l", "evidence": "seen"}
    accepted = workers.Acceptance("x1", 1)
    reports = [
        workers.Accept(**of, execution_id="x1", started_ms=1, host="node-7"),
        workers.Finish(
            **of,
            succeeded=False,
            reason="http",
            ended_ms=2,
            tail="no",
            accepted=accepted,
            http_status=500,
            retry_after_ms=1,
            permanent=True,
        ),
        workers.Finish(**of, succeeded=False, reason="raised", ended_ms=2, retry_in_ms=7),
        workers.Finish(**of, succeeded=False, reason="raised", ended_ms=2, permanent=True, retry_excluded=True),
        workers.ConfirmStopped(**of, consumed=True, ended_ms=2, result="succeeded", in_flight=True),
        workers.ConfirmStopped(**of, consumed=True, exit_code=-15, ended_ms=2, accepted=accepted, result="failed"),
        workers.Forfeit(**of),
        workers.HandOver(**of, by="i"),
        workers.CannotTell(**of, alive=True),
        workers.Quiet(**of),
        workers.Quiet(**of, interrupted=workers.Interruption("succeeded", 2), in_flight=True),
        workers.Finish(**of, succeeded=False, reason="raised", ended_ms=2, failure_kind="retry_requested"),
        workers.Finish(
            **of, succeeded=False, reason="timeout", ended_ms=2, failure_kind="cut_off", forbids_repeat=True
        ),
        workers.CannotTell(**of, process_exited=True),
        workers.Finish(
            **of, succeeded=False, reason="raised", ended_ms=2, failure_kind="retry_requested", retry_request="listed"
        ),
        workers.Finish(**of, succeeded=False, reason="timeout", ended_ms=2, stop_cause="timeout", killed_processes=2),
        workers.CannotTell(**of, never_launched=True),
        workers.Quiet(**of, stop_cause="shutdown", never_launched=True),
        workers.Finish(
            **of, succeeded=False, reason="exit", ended_ms=2, failure_kind="cut_off", stop_cause=workers.KILL
        ),
        *(
            workers.Quiet(**of, interrupted=workers.Interruption("succeeded", 2), stop_cause=cause)
            for cause in (workers.HOOK, workers.BACKGROUND)
        ),
    ]
    assert {*map(type, reports)} == {*get_args(workers.AnyReport)}
    claims = [
        claim((f"r{n}", 1), incarnation="i", ledger="l", target=target, endpoint=at)
        for n, (target, at) in enumerate(targets)
    ]
    nested = (ValueType(shapes=("array",), items=0), ValueType(shapes=("integer",), choices=(1, 2)))
    nested += (ValueType(shapes=("object",), is_closed=True),)
    form = TaskForm("close", (Parameter("day", ("integer",), (1, 2), types=(nested,), coerces=True),))
    held = [
        workers.Held("r9", 1, "accepted", observable=True),
        workers.Held("r4", 1, "accepted", observable=True, unverified=True),
    ]
    taken = [Taken("command", "gpu", 1)]
    places = Places(3, {"command": 2}, {"gpu": 1})
    poll = workers.Poll(1, "i", "l", 2, 3, 4, 5, held, 1.0, ["gpu"], "c", 1, ["command"], [form], 2, places, taken)
    poll = msgspec.structs.replace(poll, extensions=["webhook.method"], reserve=4, users=["ann"], code_version="v1")
    own_pod = WorkerPod("apps", "shop-1", "uid-1", "worker")
    poll = msgspec.structs.replace(poll, left_out=LeftOut("macOS", ("render",)), pod=own_pod)
    poll = msgspec.structs.replace(poll, declared=Declarations(("demo/close",), ("shop",)))
    mark, sightings = HistoryMark(1, 4, 5, 7, "signed"), [workers.Sighting("r7", 1, "x7", adopts=True)]
    untracked = PodSummary("jobs", "report-1", "demo", "report", "Failed", 3, is_marked=True, is_deleted=False)
    sightings.append(workers.Sighting("r5", 1, "x5", adopts=False, pod=untracked))
    witnessed = Witnessed(4, 7, mark, RollbackProof("claim", "r1", 1))
    yield msgspec.structs.replace(
        poll, host="web-1", witnessed=witnessed, resources=Resources(1, 2, 3), sightings=sightings
    )
    stops, wanted = [workers.Stop("r8", 1)], [workers.OutputWanted("q", "r9", 1, "out", 7)]
    claims[2] = msgspec.structs.replace(claims[2], is_last_attempt=True, idempotent=False, utc_offset_s=3_600)
    claims[3] = msgspec.structs.replace(claims[3], shifted_to="2027-04-23T09:00:00+02:00")
    reply = workers.PollReply(
        1, "node1", 4, "c", 1, claims, stops, retired=True, wanted=wanted, relist=True, urls=["https://node1.example"]
    )
    reply = msgspec.structs.replace(reply, makes_offers=True, allows_pacing=True, released=["x5"])
    orphans = [workers.Orphan(claims[4].binding, "remote", 1, "x7", claims[4], stop_requested=True)]
    adoption = {"orphans": orphans, "adopted": orphans, "resolved": sightings}
    yield msgspec.structs.replace(reply, mark=mark, rollback=True, reads_slot_updates=True, pause_s=1.5, **adoption)
    yield workers.Permits(1, 5, [workers.PermitRequest(claims[0].binding, "x", idempotent=False)], "c", 1)
    yield workers.Fences(1, 6, [workers.FenceRequest(claims[0].binding)], "c", 1)
    slot_update = workers.SlotUpdate("i", "l", 2, 4, taken, unlisted=[workers.AttemptRef("r6", 1)])
    offered = [workers.PermitRequest(claims[0].binding, "x", offered=True)]
    yield workers.Reports(1, 7, reports, "c", 1, slot_update, permits=offered, offers=OfferRequest(2, ["r2"]))
    yield workers.Outputs(
        1, 8, [workers.OutputPiece("q", 7, "aGk=", may_grow=True, is_known=True, loss="disk full")], "c", 1
    )
    answers = [workers.Answer("granted", token=7, mark=mark), workers.Answer("denied", "fenced")]
    yield workers.Answers(answers, permits=answers, offers=Offers(["r2", "r0"], claims[:1]))
    yield workers.NotOwner("node2", ["https://node2.example"])


def sent() -> dict[str, Any]:
    """Return every message by the name of its kind: a frame as hex digits, or a body as it stands in JSON."""
    of_voters = {type(each).__name__: each for each in between_voters()}
    kinds = {each.__name__ for each in get_args(voters.Message)}
    assert of_voters.keys() == kinds, f"a message of each kind: {kinds ^ of_voters.keys()}"
    frames = {name: voters.encode_frame(voters.Frame("s", 3, 1, 7, each)).hex() for name, each in of_voters.items()}
    hello = voters.Hello(voters.PROTOCOL_VERSION, "c", 1, "node1", "d" * 32, 3, 7, bytes(16), "life")
    addresses = {"url": "https://a:7101", "admission_url": "https://a:7201", "peer_urls": {"node2": "https://b:7102"}}
    hello = msgspec.structs.replace(hello, **addresses)
    bodies = {type(each).__name__: msgspec.to_builtins(each) for each in with_workers()}
    return {"hello": voters.encode_hello(hello).hex(), "frames": frames, "bodies": bodies}
