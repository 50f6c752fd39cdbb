"""Remote jobs whose engines respond incorrectly, late or never. `test_contract.py` covers the behavior common to all engines."""

import asyncio
import json
from collections import Counter, defaultdict
from collections.abc import Callable
from pathlib import Path

import pytest

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import OutcomeUnknown, Refused, TemporarilyRefused, WorkRef
from fencepost.worker.engine.http.remote import PollSettings, RemoteEngine, RemoteJob
from fencepost.worker.engine.http.remote_response import Job
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import Claim
from fencepost.worker.protocol.frozen_target import claim_to_store
from tests.support.clock import VirtualClock, simulate
from tests.support.commands import HostClock
from tests.support.receiver import Received, receiver
from tests.support.remote_engines import QUICK, TOKEN, remote_claim, remote_engine

CUT = b""
NOT_FOUND = b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
BUSY = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"


def accepted(location: str = "/jobs/1") -> bytes:
    return f"HTTP/1.1 202 Accepted\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n".encode()


def standing(state: str, message: str = "", head: str = "") -> bytes:
    body = json.dumps({"state": state, "message": message})
    return f"HTTP/1.1 200 OK\r\n{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()


class Script:
    """An engine that answers each method as a test says; it counts who asked for what."""

    def __init__(self, **answers: bytes | Callable[[], bytes]) -> None:
        self.answers = answers
        self.asked = Counter[str]()
        self.received: list[Received] = []

    async def __call__(self, writer: asyncio.StreamWriter) -> None:
        method, place, _ = self.received[-1].line.split()
        self.asked[method] += 1
        self.asked[place] += 1
        answer = self.answers[method]
        writer.write(answer() if callable(answer) else answer)
        await writer.drain()


async def submitted(engine: RemoteEngine, made: Claim) -> RemoteJob:
    return await engine.submit(LaunchCapability("r1", 1, 7, mint=MINT), made)


async def end_of(
    folder: Path, script: Script, *, stops: bool = False, pace: PollSettings = QUICK, **options: int
) -> Outcome:
    async with receiver(script) as at, remote_engine(folder, pace) as engine, asyncio.timeout(20):
        script.received = at.received
        work = await submitted(engine, remote_claim(f"{at.url}/jobs?team=a", **options))
        if stops:
            work.stop()
        while isinstance(outcome := await work.observe(), Receipt):
            assert outcome == work.receipt
        return outcome


@pytest.mark.parametrize("lost", [CUT, BUSY, b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"])
async def test_a_lost_response_is_resolved_by_the_submission_key(folder: Path, lost: bytes) -> None:
    script = Script(POST=lost, GET=standing("succeeded"))
    assert (await end_of(folder, script)).succeeded
    assert script.asked == {"POST": 1, "/jobs?team=a": 1, "GET": 1, "/jobs?team=a&submission=c/r1/1": 1}


async def test_acceptance_is_known_once_the_engine_reports_the_job(folder: Path) -> None:
    answers = iter([NOT_FOUND, standing("running"), standing("running"), standing("succeeded")])
    script = Script(POST=CUT, GET=lambda: next(answers))
    async with receiver(script) as at, remote_engine(folder) as engine, asyncio.timeout(20):
        script.received = at.received
        work = await submitted(engine, remote_claim(f"{at.url}/jobs"))
        assert work.receipt is None
        assert await work.observe() == work.receipt == Receipt("?submission=c/r1/1", work.receipt.started_ms)
        assert script.asked["GET"] == 2
        outcome = await work.observe()
        assert isinstance(outcome, Outcome)
        assert outcome.succeeded


async def test_not_found_after_a_lost_response_is_unknown_not_unlaunched(folder: Path) -> None:
    script = Script(POST=CUT, GET=NOT_FOUND)
    with pytest.raises(OutcomeUnknown, match="cannot find the job"):
        await end_of(folder, script)
    assert script.asked["POST"] == 1
    assert script.asked["GET"] > 1, "it may still be on its way"


async def test_polling_continues_through_transient_errors(folder: Path) -> None:
    answers = iter([NOT_FOUND, BUSY, CUT, standing("half done"), standing("running"), standing("succeeded", "42 rows")])
    outcome = await end_of(folder, Script(POST=accepted(), GET=lambda: next(answers)))
    assert (outcome.succeeded, outcome.evidence) == (True, "the remote engine reports that the job succeeded: 42 rows")


@pytest.mark.parametrize(
    ("status", "raised"), [(409, Refused), (404, Refused), (307, Refused), (429, TemporarilyRefused)]
)
async def test_a_refusal_means_not_started(folder: Path, status: int, raised: type[Exception]) -> None:
    words = f"a job of {TOKEN}"
    answer = f"HTTP/1.1 {status} No\r\nContent-Length: {len(words)}\r\n\r\n{words}".encode()
    with pytest.raises(Refused) as refused:
        await end_of(folder, Script(POST=answer))
    assert type(refused.value) is raised
    assert TOKEN not in str(refused.value)
    assert f"answered {status}: a job of [hidden]" in str(refused.value)


async def test_a_refused_connection_means_not_started(folder: Path) -> None:
    async with receiver() as at:
        url = at.url
    async with remote_engine(folder) as engine:
        with pytest.raises(TemporarilyRefused, match="no connection"):
            await submitted(engine, remote_claim(url))


async def test_no_response_can_send_endpoint_secrets_to_another_host(folder: Path) -> None:
    async with receiver(standing("succeeded")) as elsewhere:
        script = Script(POST=accepted(f"{elsewhere.url}/jobs/1"), GET=standing("succeeded"))
        assert (await end_of(folder, script)).succeeded
        assert script.asked["/jobs?team=a&submission=c/r1/1"] == 1
        assert elsewhere.received == []


async def test_only_the_job_state_confirms_a_stop(folder: Path) -> None:
    answers = iter([*[standing("running")] * 4, standing("stopped")])
    script = Script(POST=accepted(), GET=lambda: next(answers), DELETE=standing("stopped"))
    outcome = await end_of(folder, script, stops=True)
    assert (outcome.succeeded, outcome.before_stop) == (False, False)
    assert script.asked["GET"] == 5
    assert script.asked["DELETE"] >= 1


async def test_an_outcome_before_the_stop_is_kept(folder: Path) -> None:
    outcome = await end_of(folder, Script(POST=accepted(), GET=standing("succeeded")), stops=True)
    assert (outcome.succeeded, outcome.before_stop) == (True, True)


@pytest.mark.parametrize("request_", [{"stops": True}, {"timeout_ms": 50}])
async def test_a_job_that_completes_despite_a_stop_request_succeeds(folder: Path, request_) -> None:
    script = Script(POST=accepted(), DELETE=accepted())
    script.answers["GET"] = lambda: standing("succeeded" if script.asked["DELETE"] else "running")
    outcome = await end_of(folder, script, **request_)
    assert (outcome.succeeded, outcome.before_stop) == (True, True)


async def test_a_job_that_takes_too_long_is_stopped(folder: Path) -> None:
    script = Script(POST=accepted(), DELETE=accepted())
    script.answers["GET"] = lambda: standing("stopped" if script.asked["DELETE"] else "running")
    outcome = await end_of(folder, script, timeout_ms=50)
    assert (outcome.succeeded, outcome.reason, outcome.before_stop) == (False, "timeout", True)
    assert outcome.failure_kind == "cut_off"


@pytest.mark.parametrize(("state", "kind"), [("failed", None), ("stopped", "cut_off")])
async def test_a_job_that_its_service_stopped_was_cut_off(folder: Path, state, kind) -> None:
    assert (await end_of(folder, Script(POST=accepted(), GET=standing(state)))).failure_kind == kind


async def test_a_long_engine_outage_is_unknown_until_the_engine_responds(folder: Path) -> None:
    script = Script(POST=accepted(), GET=BUSY)
    async with receiver(script) as at, remote_engine(folder) as engine, asyncio.timeout(20):
        script.received = at.received
        made = remote_claim(at.url)
        work = await submitted(engine, made)
        with pytest.raises(OutcomeUnknown, match="no job status"):
            await work.observe()
        trace = WorkRef("r1", 1, "/jobs/1", "remote", claim=claim_to_store(made), consumed_ms=HostClock().wall_ms())
        assert engine.late_outcome(trace) is None
        script.answers["GET"] = standing("failed", "no disk")
        while (outcome := engine.late_outcome(trace)) is None:  # noqa: ASYNC110 - it is asked as the worker does
            await asyncio.sleep(0.01)
        assert (outcome.succeeded, outcome.reason, outcome.tail) == (False, "remote", "no disk")


class Patient(RemoteEngine):
    """Has jobs that run for an hour, unless a test says when one ends; notes when it is asked after which."""

    def __init__(self, folder: Path) -> None:
        super().__init__(SecretFiles(folder), networks=(), clock=VirtualClock(0))
        self.ends_at_s: dict[str, float] = {}
        self.asked_s: dict[str, list[float]] = defaultdict(list)

    async def fetch_status(self, _: Claim, place: str) -> tuple[Job, float | None]:
        self.asked_s[place].append(self.clock.mono_s())
        is_over = self.clock.mono_s() >= self.ends_at_s.get(place, 3_600.0)
        return Job("succeeded" if is_over else "running"), None


@pytest.mark.parametrize("is_new", [True, False])
def test_thousands_of_jobs_are_polled_in_turn(folder: Path, is_new: bool) -> None:
    """So many questions at once would take all connections and the whole core. A short job is still noticed soon."""

    async def scenario() -> None:
        engine, claim = Patient(folder), claim_to_store(remote_claim("http://127.0.0.1:1"))
        assert claim is not None
        engine.ends_at_s = {"/3999": 5.0}
        if is_new:
            jobs = [RemoteJob(engine, claim, Receipt(f"/{n}", 0), 0) for n in range(4_000)]
        else:
            traces = [WorkRef("r1", n, f"/{n}", "remote", claim=claim, consumed_ms=0) for n in range(4_000)]
            jobs = [found for each in traces if (found := engine.reattach(each)) is not None]
        assert not jobs[0].was_seen_running
        observers = [asyncio.ensure_future(each.observe()) for each in jobs]
        await asyncio.sleep(600)
        assert jobs[0].was_seen_running
        assert jobs[-1].was_seen_running is is_new, "when reattached, it has ended before its first poll"
        a_second = Counter(int(at_s) for asked in engine.asked_s.values() for at_s in asked)
        assert sum(a_second[at_s] for at_s in range(300, 600)) / 300 < 150
        assert min(len(asked) for place, asked in engine.asked_s.items() if place not in engine.ends_at_s) > 10
        if is_new:
            assert engine.asked_s["/3999"][-1] < 10.0, "no later than as long again as it ran"
        else:
            assert max(a_second[at_s] for at_s in range(10)) < 1_000, "a start is no rush"
        for each in observers:
            each.cancel()
        await asyncio.gather(*observers, return_exceptions=True)

    simulate(scenario)


async def test_waiting_jobs_need_no_connection_or_task_each(folder: Path) -> None:
    script = Script(POST=accepted(), GET=standing("running", head="Retry-After: 3600\r\n"))
    async with receiver(script) as at, remote_engine(folder, PollSettings()) as engine, asyncio.timeout(60):
        script.received = at.received
        works = [await submitted(engine, remote_claim(at.url)) for _ in range(200)]
        observers = [asyncio.ensure_future(work.observe()) for work in works]
        while script.asked["GET"] < len(works) or not all(each.done() for each in at.serving):  # noqa: ASYNC110 - it counts
            await asyncio.sleep(0.01)
        others = asyncio.all_tasks() - {*observers, asyncio.current_task()} - at.serving
        assert len(others) < 10
        for each in observers:
            each.cancel()
        await asyncio.gather(*observers, return_exceptions=True)


@pytest.mark.parametrize("submitted_answer", [accepted(), CUT])
async def test_a_status_poll_is_never_answered_from_a_cache(folder, submitted_answer):
    script = Script(POST=submitted_answer, GET=standing("succeeded"))
    await end_of(folder, script)
    assert [each["Cache-Control"] for each in script.received if each.line.startswith("GET")] == ["no-cache"]
