"""The public client's retry rules and request bodies, on scripted responses and virtual time."""

import json
import pickle
from asyncio import CancelledError
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest

from fencepost import (
    Conflict,
    NotDone,
    NotFound,
    OutcomeUnknown,
    Refused,
    Run,
    Unavailable,
    WaitTimeout,
    detached,
    new_key,
)
from fencepost.client.application.job_handle import HandleOperations
from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.client.application.submissions import NewJob
from fencepost.client.messages import Response, ResponseLost
from fencepost.models.file_keys import DURATION_KEYS
from fencepost.models.jobs import JobBody, JobChanged, JobForm, JobName
from fencepost.runner.management.definitions.spelling import decode_any_spelling, decode_apply
from fencepost.worker.engine.python_tasks.task_hooks import call_blocking
from tests.support.responses import complete

LOST, DOWN = "lost", None


def ok(model=JobChanged, headers=None, **fields):
    return Response(200, headers or {}, json.dumps(complete(model, fields)).encode())


def error(status, certainty="not_done", headers=None, **fields):
    return Response(status, headers or {}, json.dumps({"certainty": certainty, **fields}).encode())


class Script:
    """Answers the requests to the addresses a, b and c in order, repeating the last reply."""

    def __init__(self, *replies):
        self.replies, self.sent, self.now_s = replies, [], 0.0
        self.operations = Operations(Retrier("abc", 30.0, lambda: self.now_s, max))

    def run(self, steps):
        try:
            step = next(steps)
            while True:
                if isinstance(step, float):
                    self.now_s += step
                    step = next(steps)
                    continue
                reply = self.replies[min(len(self.sent), len(self.replies) - 1)]
                self.sent.append(step)
                step = steps.throw(ResponseLost("reset")) if reply is LOST else steps.send(reply)
        except StopIteration as stop:
            return stop.value

    def submit(self, **options):
        return self.run(self.operations.submit("charge", namespace="shop", id="Order-42", **options))

    def wait(self, timeout=None):
        return self.run(HandleOperations(self.operations, JobName("shop", "Order-42")).wait(timeout))

    @property
    def addresses(self):
        return "".join(each.voter for each in self.sent)


def test_retries_fail_over_with_the_same_key_and_body():
    script = Script(DOWN, LOST, error(503, "unknown"), error(401), ok(created=True))
    assert script.submit(delay=60).created
    ((key, _),) = {(each.headers["Idempotency-Key"], each.body) for each in script.sent}
    assert (script.addresses, UUID(key).version) == ("abcab", 7)


def submit_many(script, count, key=None):
    jobs = {f"j{n}": NewJob("charge", {"order": n}) for n in range(count)}
    return script.run(script.operations.submit_many(jobs, namespace="shop", key=key))


def decided(numbers):
    results = [{"job": complete(JobChanged, {"id": f"j{n}", "created": True})} for n in numbers]
    return Response(200, {}, json.dumps({"results": results}).encode())


def test_an_interrupted_batch_is_repeated_under_its_key():
    script = Script(decided(range(200)), DOWN)
    with pytest.raises(OutcomeUnknown, match="only 200 of 201 jobs") as raised:
        submit_many(script, 201)
    repeat = Script(decided(range(200)), decided([200]))
    assert list(submit_many(repeat, 201, raised.value.key)) == [f"j{n}" for n in range(201)]
    assert {each.headers["Idempotency-Key"] for each in script.sent + repeat.sent} == {raised.value.key}
    assert [each.body for each in repeat.sent] == [each.body for each in script.sent[:2]]


def test_a_batch_that_reached_no_voter_is_not_done():
    with pytest.raises(Unavailable):
        submit_many(Script(DOWN), 201)


def test_changes_wait_together_after_a_429_but_reads_do_not():
    script = Script(ok())
    refused = script.operations.submit("charge", namespace="shop", id="first")
    next(refused)
    assert refused.send(error(429, headers={"retry-after": "7"})) >= 7
    assert not isinstance(next(HandleOperations(script.operations, JobName("shop", "first")).status()), float)
    script.submit()
    assert (len(script.sent), int(script.now_s)) == (1, 7)


def test_retry_after_is_honored_without_asking_other_addresses():
    script = Script(error(429, headers={"retry-after": "7"}), ok())
    script.submit()
    assert (script.addresses, int(script.now_s)) == ("aa", 7)


@pytest.mark.parametrize("status", [301, 302, 401, 404, 408, 409, 429])
def test_an_error_from_a_proxy_fails_over_and_demotes_its_address(status):
    script = Script(Response(status, {}, b"<html>"), ok(created=True))
    assert [script.submit().created for _ in range(2)] == [True, True]
    assert script.addresses == "abb"


@pytest.mark.parametrize("status", [302, 303, 408, 502])
def test_a_change_that_a_proxy_may_have_forwarded_is_unknown(status):
    with pytest.raises(OutcomeUnknown, match="not a Fencepost response"):
        Script(Response(status, {}, b"")).submit()


def test_a_revoked_token_is_reported_although_a_proxy_also_fails():
    with pytest.raises(Refused, match="revoked"):
        Script(error(401), Response(404, {}, b"")).submit()


@pytest.mark.parametrize("date", [{"date": "Sun, 06 Nov 1994 08:49:37 GMT"}, {}])
def test_retry_after_may_be_a_date(date):
    headers = {"retry-after": "Sun, 06 Nov 1994 08:49:49 GMT", **date}
    received_ms = 0 if date else 784_111_777_000  # date -ud '1994-11-06 08:49:37' +%s
    script = Script(replace(error(429, headers=headers), received_ms=received_ms), ok())
    script.submit()
    assert int(script.now_s) == 12


def test_later_calls_go_to_the_owner():
    script = Script(DOWN, ok(headers={"fencepost-relayed": "true"}), ok())
    for _ in range(4):
        script.submit()
    assert script.addresses == "abccc"


FAILURES = [
    (DOWN, Unavailable),
    (error(503), Unavailable),
    (error(429, headers={"retry-after": "3600"}), Unavailable),
    (error(401), Refused),
    (error(403), Refused),
    (Response(301, {}, b""), Unavailable),
    (Response(404, {}, b"404 page not found"), Unavailable),
    (Response(403, {}, b'{"message":"Forbidden"}'), Unavailable),
    (error(404), NotFound),
    (error(409, code="key_before_restore", again=False), Conflict),
]


@pytest.mark.parametrize(("reply", "expected"), FAILURES)
def test_a_failure_without_a_lost_try_is_not_done(reply, expected):
    script = Script(DOWN, reply)
    with pytest.raises(NotDone) as caught:
        script.submit()
    assert (caught.type, script.now_s < 30) == (expected, True)


@pytest.mark.parametrize("reply", [reply for reply, _ in FAILURES])
def test_a_failure_after_a_lost_try_is_unknown(reply):
    for first in (LOST, error(503, "unknown"), Response(502, {}, b"<html>"), Response(200, {}, b"{}")):
        script = Script(first, reply)
        with pytest.raises(OutcomeUnknown) as caught:
            script.submit()
        assert not isinstance(caught.value, NotDone)
        key = pickle.loads(pickle.dumps(caught.value)).key
        assert key == script.sent[0].headers["Idempotency-Key"]
    with pytest.raises(OutcomeUnknown):
        Script(reply).submit(key=new_key())


def test_the_refusal_stored_under_the_key_settles_a_lost_try():
    with pytest.raises(Conflict):
        Script(LOST, error(409, again=False), error(409, again=True)).submit()


def test_a_submission_from_before_a_restore_is_not_retried():
    script = Script(error(409, "unknown", code="job_outcome_unknown"))
    with pytest.raises(OutcomeUnknown) as caught:
        script.submit()
    assert (caught.value.code, script.addresses) == ("job_outcome_unknown", "a")


def test_wait_ignores_stale_replies_and_outlasts_an_outage():
    stale = {"fencepost-stale": "7"}
    outage = [error(404, headers=stale), ok(JobForm, stale, state="Failed"), LOST, *[DOWN] * 200]
    script = Script(*outage, ok(JobForm, state="Active"), ok(JobForm, state="Succeeded"))
    assert script.wait().state == "Succeeded"
    assert script.now_s > 30


@pytest.mark.parametrize("reply", [DOWN, ok(JobForm, state="Cancelling")])
def test_wait_stops_at_its_timeout(reply):
    script = Script(reply)
    with pytest.raises(WaitTimeout):
        script.wait(timedelta(seconds=5))
    assert script.now_s == pytest.approx(5)


def test_held_reads_follow_each_other_at_once_and_end_at_the_timeout():
    script, held_s = Script(), []
    waiting = HandleOperations(script.operations, JobName("shop", "Order-42")).wait(4.5)

    def hold_each(request):
        while True:
            held_s.append(float(request.headers["Prefer"].removeprefix("wait=")))
            assert min(request.quiet_s, request.timeout_s) > held_s[-1]
            script.now_s += held_s[-1]
            request = waiting.send(ok(JobForm, state="Active"))

    with pytest.raises(WaitTimeout):
        hold_each(next(waiting))
    assert held_s == [2, 2, 0.5]


def test_wait_backs_off_from_a_voter_that_holds_nothing():
    script = Script(ok(JobForm, state="Active"))
    with pytest.raises(WaitTimeout):
        script.wait(60)
    assert len(script.sent) < 40


def test_status_is_not_held():
    assert "Prefer" not in next(HandleOperations(Script().operations, JobName("shop", "a")).status()).headers


@pytest.mark.parametrize("setting", [{}, {"idempotent": False}, {"idempotent": True}])
def test_wait_does_not_return_an_unknown_run_as_finished(setting):
    with pytest.raises(OutcomeUnknown) as unknown:
        Script(ok(JobForm, state="Unknown", **setting)).wait()
    assert ("a retry may follow" in str(unknown.value)) == setting.get("idempotent", False)


def test_wait_does_not_report_a_vanished_job_as_not_done():
    """A restore or retention removed it, and it may have run before that."""
    with pytest.raises(OutcomeUnknown) as raised:
        Script(ok(JobForm, state="Active"), error(404, code="no_such_job")).wait()
    assert (raised.value.code, raised.value.status) == ("no_such_job", 404)
    with pytest.raises(NotFound):
        Script(error(404, code="no_such_job")).wait()


def test_arguments_are_converted_to_their_api_form():
    script, at = Script(ok()), datetime(2031, 1, 2, 3, 4, 5, 678901, timezone(timedelta(hours=2)))
    script.submit(args={"sum": Decimal("1.10"), "note": None}, at=at, deadline=timedelta(minutes=1), run_timeout=1.1)
    assert json.loads(script.sent[0].body) == {
        "namespace": "shop",
        "id": "Order-42",
        "call": {"task": "charge", "args": {"sum": "1.10", "note": None}, "timeout_ms": 1100},
        "at": "2031-01-02T01:04:05.678+00:00",
        "deadline_s": 60,
    }


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"at": datetime.fromisoformat("2031-01-02")}, "no time zone"),
        ({"delay": -1}, "not negative"),
        ({"delay": "30"}, "unit is missing"),
        ({"delay": b"30m"}, "timedelta"),
        ({"args": ["ab"]}, "parameter names"),
        ({"args": {"x": float("nan")}}, "JSON"),
        ({"args": {"x": object()}}, "unsupported"),
        ({"key": str(uuid4())}, "new_key"),
    ],
)
def test_an_invalid_argument_sends_nothing(options, message):
    script = Script(ok())
    with pytest.raises((TypeError, ValueError), match=message):
        script.submit(**options)
    assert script.sent == []


def test_a_function_in_place_of_a_task_name_is_explained():
    with pytest.raises(TypeError, match="task's name"):
        Script().operations.submit(print, namespace="shop", id="1")


def test_a_stored_key_may_be_a_uuid_object():
    script, key = Script(ok()), new_key()
    script.submit(key=UUID(key))
    assert script.sent[0].headers["Idempotency-Key"] == key


@pytest.mark.parametrize("body", ['{"a":"é"}', '{"a":"é"}'.encode(), {"a": "é"}])
def test_a_webhook_body_is_encoded_only_once(body):
    script = Script(ok())
    script.run(script.operations.submit_webhook("crm", namespace="shop", id="1", body=body))
    assert json.loads(script.sent[0].body)["webhook"]["body"] == '{"a":"é"}'


def test_a_binary_webhook_body_is_rejected():
    with pytest.raises(ValueError, match="Base64"):
        Script().operations.submit_webhook("crm", namespace="shop", id="1", body=b"\xff")


@pytest.mark.parametrize(("status", "code"), [(409, "key_before_restore"), (422, "key_too_old")])
def test_an_expired_key_is_not_retried_or_recommended(status, code):
    expired = error(status, "unknown", code=code, again=False, detail="check its effects")
    for script, key, addresses in ((Script(LOST, expired), None, "ab"), (Script(expired), new_key(), "a")):
        with pytest.raises(OutcomeUnknown, match="check its effects") as caught:
            script.run(script.operations.trigger("shop/export", key=key))
        assert "repeat the call" not in str(caught.value)
        assert (caught.value.code, script.addresses) == (code, addresses)


def test_on_unknown_is_sent_only_if_given():
    script = Script(ok())
    script.submit()
    script.submit(on_unknown="release")
    assert [json.loads(each.body).get("on_unknown", "absent") for each in script.sent] == ["absent", "release"]


CONFLICT = error(409, code="job_conflict")
STORED = {"kind": "task", "task": "charge", "args": {"amount": "10.5"}, "timeout_ms": None}


def test_equal_arguments_return_the_stored_job():
    script = Script(CONFLICT, ok(JobForm, id="Order-42", state="Scheduled", call=STORED))
    job = script.submit(args={"amount": Decimal("10.50")})
    assert (job.id, job.state, job.created) == ("Order-42", "Scheduled", False)
    assert [each.method for each in script.sent] == ["POST", "GET"]


@pytest.mark.parametrize(
    "found",
    [
        ok(JobForm, call=STORED | {"args": {"amount": "10.51"}}),
        ok(JobForm, call=STORED | {"task": "refund"}),
        ok(JobForm, call=None),
        error(404),
    ],
)
def test_another_or_an_unreadable_job_still_conflicts(found):
    with pytest.raises(Conflict):
        Script(CONFLICT, found).submit(args={"amount": Decimal("10.50")})


def test_only_a_timeout_that_the_caller_passes_is_compared():
    found = ok(JobForm, id="Order-42", state="Scheduled", call=STORED | {"timeout_ms": 1})
    assert not Script(CONFLICT, found).submit(args=STORED["args"]).created
    with pytest.raises(Conflict):
        Script(CONFLICT, found).submit(args=STORED["args"], run_timeout=5)


def test_durations_in_settings_are_timedeltas_or_seconds():
    operations, minute = Script().operations, timedelta(minutes=1)
    request = next(operations.submit("t", namespace="shop", id="1", retry={"backoff": 60, "max": 2 * minute}))
    retry = decode_any_spelling(request.body, JobBody).retry
    assert (retry.backoff_ms, retry.max_ms) == (60_000, 120_000)
    settings = {"jitter": 0, "catch_up": {"window": 0.5}, "retention": "1h", "timezone": ZoneInfo("Europe/Berlin")}
    request = next(operations.put_schedule("a/b", task="t", args={"max": 3}, every=60, run_timeout=minute, **settings))
    (schedule,) = decode_apply(request.body).schedules
    assert (schedule.call.args, schedule.call.timeout_ms, schedule.timezone) == ({"max": 3}, 60_000, "Europe/Berlin")
    assert (schedule.jitter_ms, schedule.catch_up.window_s, schedule.retention_s) == (0, 1, 3_600)


@pytest.mark.parametrize(("field", "key"), DURATION_KEYS.items())
def test_every_duration_key_is_converted_in_its_unit(field, key):
    sent = json.loads(next(Script().operations.apply({key: 1.5})).body)
    assert sent == {key: "1500ms" if field.endswith("_ms") else "2s"}


def test_a_stop_request_interrupts_a_tasks_wait_but_not_its_cleanup():
    run = Run(id="r1", instant=datetime(2026, 1, 1, tzinfo=UTC), idempotency_key="k", fencing_token=1)

    def finishes():
        return Script(ok(JobForm, state="Active"), ok(JobForm, state="Cancelled")).wait().state

    def work():
        waiting = HandleOperations(Script().operations, JobName("shop", "Order-42")).wait()
        next(waiting)
        waiting.send(ok(JobForm, state="Pending"))
        run.cancel()
        with detached():
            assert finishes() == "Cancelled"
        with pytest.raises(CancelledError):
            next(waiting)
        return finishes()

    assert call_blocking(work, run, ()).evidence == "returned 'Cancelled'"
