"""A task under `idempotent=False` is warned once of a retry that may repeat its effects."""

import logging

import pytest

import fencepost


@pytest.fixture
def client():
    return fencepost.testing.Client()


def warnings_in(caplog):
    records = (each for each in caplog.records if (each.name, each.levelno) == ("fencepost.tasks", logging.WARNING))
    return [each.getMessage() for each in records]


def assert_explains(messages, count):
    assert len(messages) == count
    for message in messages:
        assert all(each in message for each in ("task pay", "from the top", "RetryLater", "PermanentError"))


@pytest.mark.parametrize(
    ("declared", "given", "attempts", "count"),
    [(False, None, 3, 1), (None, False, 3, 1), (False, None, 1, 0), (None, None, 3, 0), (True, None, 3, 0)],
)
def test_raise_if_cancelled_warns_once_without_a_stop_request(client, caplog, declared, given, attempts, count):
    @fencepost.task("pay", idempotent=declared, retry={"attempts": attempts}, aliases=["old"])
    def pay(run):
        run.raise_if_cancelled()
        run.raise_if_cancelled()

    for name in ("pay", "old"):
        assert client.submit(name, namespace="shop", id=name, idempotent=given).wait().state == "Succeeded"
    assert_explains(warnings_in(caplog), count)


@pytest.mark.parametrize(
    ("task", "job", "count"),
    [
        ({"retry_on": ConnectionError}, {"idempotent": False}, 1),
        ({"retry_on": ConnectionError}, {}, 0),
        ({"retry_on": ConnectionError, "idempotent": False}, {}, 0),
        ({"retry_on": fencepost.RetryLater}, {"idempotent": False}, 0),
        ({"retry_on": ConnectionError}, {"idempotent": False, "retry_on": KeyError}, 0),
        ({"retry_on": ConnectionError}, {"idempotent": False, "retry": {"attempts": 1}}, 0),
    ],
)
def test_a_list_from_code_that_does_not_declare_false_warns_once(client, caplog, task, job, count):
    fencepost.task("pay", retry={"attempts": 3}, **task)(lambda: None)
    for name in "ab":
        assert client.submit("pay", namespace="shop", id=name, **job).wait().state == "Succeeded"
    assert_explains(warnings_in(caplog), count)


def test_a_list_from_a_job_that_predates_the_declaration_warns(client, caplog):
    def pay():
        pass

    fencepost.task("pay", retry={"attempts": 3})(pay)
    client.submit("pay", namespace="shop", id="a", retry_on=ConnectionError, delay=5)
    fencepost.task("pay", idempotent=False)(pay)
    client.advance(10)
    assert_explains(warnings_in(caplog), 1)


@pytest.mark.parametrize(
    ("fault", "state", "expected"),
    [(fencepost.RetryLater(after=0), "Succeeded", [0, 1, 2]), (fencepost.PermanentError("stopped"), "Failed", [0])],
)
def test_the_explicit_forms_pay_nobody_twice_and_have_no_warning(client, caplog, fault, state, expected):
    paid = []

    @fencepost.task("pay", idempotent=False, retry={"attempts": 3})
    def pay(run):
        first = len(paid) if isinstance(fault, fencepost.RetryLater) else 0
        for payee in range(first, 3):
            if run.cancelled:
                raise fault
            paid.append(payee)
            if run.attempt == 1:
                run.cancel()

    job = client.submit("pay", namespace="shop", id="a")
    client.advance(60)
    assert (job.status().state, paid, warnings_in(caplog)) == (state, expected, [])
