import signal
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest
from msgspec import Raw

from fencepost.client import api
from fencepost.client.sync import Client, RetryPolicy, http_client
from fencepost.config.client_file import ClientConfig
from fencepost.errors import Failure, Unauthenticated, Uncertain
from fencepost.models.runs import CANCEL_RUN, CancelBody
from tests.support.scripted_voter import (
    Responder,
    ScriptedVoter,
    closed_url,
    hangs_up,
    problem,
    resets,
    responds_json,
    responds_raw,
    sends,
)

KEY = "01890a5d-ac96-774b-bcce-b302099a8057"
TOKEN = b"a-token-that-must-stay-unseen"
CANCEL = CANCEL_RUN.call(CancelBody("r1"))
BODY = b'{"run_id":"r1"}'

HALF_AN_ANSWER = sends(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{")
NOT_HTTP = sends(b"SSH-2.0-nobody\r\n")


class Time:
    """A clock that only moves when somebody pauses."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.pauses: list[float] = []

    def mono_s(self) -> float:
        return self.now_s

    def pause(self, length_s: float) -> None:
        self.pauses.append(length_s)
        self.now_s += length_s


def client(*urls: str, time: Time | None = None) -> Client:
    time = time or Time()
    return http_client(
        ClientConfig(management_urls=urls, token=TOKEN), RetryPolicy(mono_s=time.mono_s, sleep=time.pause)
    )


def test_a_change_sends_its_key_token_and_body_unchanged() -> None:
    with ScriptedVoter(responds_json(200, {"run_id": "r1"})) as voter:
        answer = client(voter.url).change(CANCEL, KEY)
    assert answer.json == {"run_id": "r1"}
    (request,) = voter.requests
    assert request.line == "POST /v1/cancel HTTP/1.1"
    assert request.headers["idempotency-key"] == KEY
    assert request.headers["authorization"] == "Bearer a-token-that-must-stay-unseen"
    assert request.body == BODY


def test_a_refused_connection_fails_over_to_the_next_address() -> None:
    with ScriptedVoter(responds_json(200, {}), responds_json(200, [])) as voter:
        both = client(closed_url(), voter.url)
        both.change(CANCEL, KEY)
        both.read(api.runs())
    assert [request.line for request in voter.requests] == ["POST /v1/cancel HTTP/1.1", "GET /v1/runs HTTP/1.1"]


def test_a_change_is_not_done_when_no_address_is_reachable() -> None:
    with pytest.raises(Failure, match=r"cannot connect to any voter .* reachable from this host$"):
        client(closed_url(), closed_url()).change(CANCEL, KEY)


@pytest.mark.parametrize(
    "act",
    [
        pytest.param(hangs_up, id="hangs up"),
        pytest.param(resets, id="resets"),
        pytest.param(HALF_AN_ANSWER, id="half an answer"),
        pytest.param(NOT_HTTP, id="not http"),
        pytest.param(responds_raw(200, b"<html>"), id="no json"),
        pytest.param(responds_raw(302, b"", Location="http://example.invalid/"), id="elsewhere"),
        pytest.param(problem(503, "unknown"), id="says unknown"),
        pytest.param(problem(500, "unknown"), id="broke down"),
        pytest.param(responds_raw(502, b"<html>bad gateway</html>"), id="a proxy's word"),
        pytest.param(problem(503, None), id="not now, without certainty"),
    ],
)
def test_an_unanswered_change_is_resent_and_only_its_result_settles_it(act: Responder) -> None:
    with ScriptedVoter(act, act) as first, ScriptedVoter(responds_json(200, {}), problem(503, "not_done")) as second:
        assert client(first.url, second.url).change(CANCEL, KEY).json == {}
        with pytest.raises(Uncertain) as caught:
            client(first.url, second.url).change(CANCEL, KEY)
    assert caught.value.key == KEY
    assert {(each.headers["idempotency-key"], each.body) for each in first.requests + second.requests} == {(KEY, BODY)}


@pytest.mark.parametrize(
    "act",
    [
        hangs_up,
        resets,
        HALF_AN_ANSWER,
        NOT_HTTP,
        problem(503, "unknown"),
        problem(500, "unknown"),
        problem(503, "not_done"),
    ],
)
def test_an_unanswered_read_fails_over_to_the_next_address(act: Responder) -> None:
    with ScriptedVoter(act) as first, ScriptedVoter(responds_json(200, ["row"])) as second:
        answer = client(first.url, second.url).read(api.runs(schedule="demo/close", limit=5))
    assert answer.json == ["row"]
    assert second.requests[0].line == "GET /v1/runs?schedule=demo%2Fclose&limit=5 HTTP/1.1"


BEHIND = problem(404, None, "There is no run 'r1'.", Fencepost_Stale="27")


def test_a_stale_not_found_fails_over_to_the_next_address() -> None:
    with ScriptedVoter(BEHIND) as first, ScriptedVoter(responds_json(200, {"run_id": "r1"})) as second:
        assert client(first.url, second.url).read(api.run("r1")).json == {"run_id": "r1"}


def test_a_not_found_from_the_owner_is_final() -> None:
    with ScriptedVoter(problem(404, None)) as owner, ScriptedVoter() as second, pytest.raises(Failure, match="404"):
        client(owner.url, second.url).read(api.run("r1"))
    assert second.requests == []


def test_a_read_that_no_voter_answers_raises_the_last_error() -> None:
    with ScriptedVoter(hangs_up) as voter, pytest.raises(Failure, match="incomplete response"):
        client(voter.url, closed_url()).read(api.runs())


def test_a_change_is_retried_with_the_same_key_and_body_while_there_is_no_owner() -> None:
    time = Time()
    script = [problem(503, "not_done"), problem(429, "not_done"), responds_json(200, {"state": "Cancelling"})]
    with ScriptedVoter(*script) as voter:
        answer = client(voter.url, time=time).change(CANCEL, KEY)
    assert answer.json == {"state": "Cancelling"}
    assert {(request.headers["idempotency-key"], request.body) for request in voter.requests} == {(KEY, BODY)}
    assert len(time.pauses) == 2


def test_a_voter_without_an_owner_fails_over_at_once() -> None:
    time = Time()
    with ScriptedVoter(problem(503, "not_done")) as first, ScriptedVoter(responds_json(200, {})) as second:
        client(first.url, second.url, time=time).change(CANCEL, KEY)
    assert len(second.requests) == 1
    assert time.pauses == []


@pytest.mark.parametrize("status", [429, 503])
def test_retries_honor_retry_after_until_the_budget_runs_out(status: int) -> None:
    time = Time()
    script = [problem(status, "not_done", Retry_After="4")] * 9
    with ScriptedVoter(*script) as voter, pytest.raises(Failure, match="not done: as scripted"):
        client(voter.url, time=time).change(CANCEL, KEY)
    assert time.pauses == pytest.approx([4.05, 4.05], abs=0.05)


def test_a_change_whose_retry_is_uncertain_is_uncertain() -> None:
    with ScriptedVoter(problem(503, "not_done"), hangs_up) as voter, pytest.raises(Uncertain):
        client(voter.url).change(CANCEL, KEY)


@pytest.mark.parametrize("status", [400, 403, 404, 409, 413, 422])
def test_a_refusal_is_final_and_says_why(status: int) -> None:
    act = problem(status, "not_done", "run r1 is Succeeded\n\x1b[2J")
    with ScriptedVoter(act, act) as first, ScriptedVoter() as second:
        for ask in (lambda c: c.change(CANCEL, KEY), lambda c: c.read(api.runs())):
            with pytest.raises(Failure) as caught:
                ask(client(first.url, second.url))
            assert str(caught.value) == "run r1 is Succeeded  [2J"


def test_an_expired_or_revoked_credential_is_reported() -> None:
    act = problem(401, "not_done", "This listener answers only requests with a bearer.")
    with ScriptedVoter(act, act) as voter:
        for ask in (lambda c: c.change(CANCEL, KEY), lambda c: c.read(api.runs())):
            with pytest.raises(Unauthenticated, match=r"^the credential is invalid"):
                ask(client(voter.url))


def test_a_401_from_one_voter_fails_over_to_the_next() -> None:
    knows = responds_json(200, {"a": 1})
    with ScriptedVoter(*[problem(401, "not_done")] * 2) as first, ScriptedVoter(knows, knows) as second:
        both = client(first.url, second.url)
        assert both.change(CANCEL, KEY).json == both.read(api.runs()).json == {"a": 1}


def test_a_dry_run_is_safe_to_retry() -> None:
    with ScriptedVoter(hangs_up) as first, ScriptedVoter(responds_json(200, {"creates": []})) as second:
        assert client(first.url, second.url).read(api.preview_apply(Raw(BODY)), KEY).json == {"creates": []}
    assert second.requests[0].line == "POST /v1/apply?dry_run=true HTTP/1.1"


def test_an_endless_response_is_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fencepost.client.blocking_http.MAX_RESPONSE_BYTES", 10)
    with ScriptedVoter(responds_json(200, ["x" * 20])) as voter, pytest.raises(Failure, match="longer than 10 bytes"):
        client(voter.url).read(api.runs())


def test_a_missing_response_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fencepost.client.operator_calls.READ_TIMEOUT_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as mute, pytest.raises(Uncertain, match="TimeoutError"):
        client(f"http://127.0.0.1:{mute.getsockname()[1]}").change(CANCEL, KEY)


@pytest.fixture
def default_sigint_handler() -> Iterator[None]:
    """Hear SIGINT even where the suite itself was started in the background of a shell, which ignores it."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("default_sigint_handler")
def test_ctrl_c_after_a_change_was_sent_leaves_it_uncertain() -> None:
    gone = threading.Event()

    def interrupts(_: object) -> None:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
        _until(gone)

    with ScriptedVoter(interrupts) as voter:
        with pytest.raises(Uncertain, match="interrupted"):
            client(voter.url).change(CANCEL, KEY)
        gone.set()


def test_a_read_sends_only_the_given_parameters_under_their_published_names():
    assert api.runs(exclude="a/b", state=None, limit=50).target == "/v1/runs?not=a%2Fb&limit=50"
    assert api.output("demo/tick", before=0).target == "/v1/runs/demo%2Ftick/output?before=0"


def test_the_token_is_in_no_error_and_no_repr() -> None:
    seen: list[str] = [repr(client(closed_url()))]
    calls: list[Callable[[Client], object]] = [
        lambda c: c.change(CANCEL, KEY),
        lambda c: c.read(api.runs()),
    ]
    for act in (hangs_up, problem(401, "not_done"), NOT_HTTP):
        for call in calls:
            with ScriptedVoter(act) as voter, pytest.raises((Failure, Uncertain)) as caught:
                call(client(voter.url))
            seen.append(repr(caught.value) + str(caught.value) + repr(caught.value.__cause__))
    assert not [text for text in seen if TOKEN.decode() in text]


def _until(event: threading.Event) -> None:
    assert event.wait(30)


def test_ctrl_c_while_connecting_is_not_an_unknown_outcome():
    def interrupted(_):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        replace(client("node1"), send=interrupted).change(CANCEL, KEY)


@pytest.mark.parametrize("status", [301, 401, 404])
def test_a_proxys_own_error_fails_over(status):
    proxy_error = responds_raw(status, b"<html>")
    with ScriptedVoter(proxy_error, proxy_error) as proxy, ScriptedVoter(*[responds_json(200, [])] * 2) as voter:
        both = client(proxy.url, voter.url)
        assert (both.change(CANCEL, KEY).json, both.read(api.runs()).json) == ([], [])


@pytest.mark.parametrize("status", [302, 303, 408])
def test_a_change_that_a_proxy_may_have_forwarded_is_uncertain(status):
    with ScriptedVoter(responds_raw(status, b"")) as proxy, pytest.raises(Uncertain):
        client(proxy.url).change(CANCEL, KEY)
