"""Errors share a digest only if they differ in nothing but what identifies their jobs."""

import errno
import os
import random
import re
import smtplib
import subprocess
import traceback
import uuid
from datetime import UTC, datetime

import pytest

from fencepost.error_digest import ANONYMOUS, digest_error, digest_stored_error, find_identifiers
from fencepost.models.wording import failure_line
from fencepost.worker.engine.http.webhook_response import response_outcome
from fencepost.worker.engine.output import LAST_BYTES, tail_text
from fencepost.worker.engine.python_tasks import task_result
from fencepost.worker.protocol import MAX_TAIL_BYTES
from fencepost.worker.task import Run


def stored_tail(function, job_id=None, **arguments):
    run = Run(
        id="r", instant=datetime.now(UTC), idempotency_key="k", fencing_token=1, job_id=job_id, _arguments=arguments
    )
    try:
        function(**arguments)
    except Exception as fault:  # noqa: BLE001 - as a worker does
        return task_result.from_exception(fault, run).tail
    raise AssertionError("the function must raise")


def stored_digest(function, job_id=None, **arguments):
    tail = stored_tail(function, job_id, **arguments)
    assert len(tail.encode()) <= MAX_TAIL_BYTES
    digest = digest_stored_error(tail, find_identifiers(job_id, arguments))
    assert digest is not None
    return digest


def assert_grouped_by_kind(digests_by_kind):
    assert {kind: len(digests) for kind, digests in digests_by_kind.items()} == dict.fromkeys(digests_by_kind, 1)
    assert len(set().union(*digests_by_kind.values())) == len(digests_by_kind)


@pytest.mark.parametrize("padding", ["", "x" * 2_000], ids=["whole", "truncated"])
@pytest.mark.parametrize(
    "arguments_of",
    [
        lambda n: {"to": [f"ann{n}@example.org", f"bob{n}@example.org"]},
        lambda n: {"to": f"ann{n}@example.org,bob{n}@example.org"},
        lambda n: {"payer": 1_000 + n, "payee": 2_000 + n},
    ],
    ids=["list", "text", "fields"],
)
def test_a_failure_at_the_second_party_is_not_one_at_the_first(arguments_of, padding):
    def digest(n, refused):
        arguments = arguments_of(n)
        parties = re.findall(r"[\w@.]*\d[\w@.]*", str(list(arguments.values())))

        def serve(**_):
            raise RuntimeError(f"refused {parties[refused]} {padding}")

        return stored_digest(serve, "-".join(parties), **arguments)

    assert_grouped_by_kind({refused: {digest(n, refused) for n in range(5)} for refused in (0, 1)})


def like_requests(cause):
    """Return a task that fails as `requests` does: with a chain whose messages differ only after a long URL."""

    def send(order, to):
        url = f"/v2/send/{order}?to={to}&template={'x' * 600}&locale={'y' * 300}"
        try:
            try:
                raise cause(f"{object()!r}: failed")
            except OSError as error:
                raise RuntimeError(f"Pool(host='mailer', port=8025): url: {url} (Caused by {error!r})") from error
        except RuntimeError as error:
            raise ConnectionError(error)  # noqa: B904 - as `requests` does

    return send


def refuse_recipient(code):
    def send(order, to):
        raise smtplib.SMTPRecipientsRefused({to: (code, f"<{to}>: rejected for order {order}".encode())})

    return send


def fail_on_file(number, folder):
    def read(order, **_):
        raise OSError(number, os.strerror(number), f"/srv/{folder}/invoice-{order}.pdf")

    return read


def exit_with(code):
    def convert(order, to):
        subprocess.CompletedProcess(["send", f"--order={order}", to], code).check_returncode()

    return convert


def raise_at_either_line(is_sent):
    def send(order, **_):
        if not is_sent:
            raise TimeoutError(f"order {order}")
        raise TimeoutError(f"order {order}")

    return send


KINDS = {
    "unsent": like_requests(ConnectionRefusedError),
    "sent": like_requests(TimeoutError),
    **{f"smtp {code}": refuse_recipient(code) for code in (450, 550)},
    **{f"errno {number}": fail_on_file(number, "in") for number in (errno.ENOENT, errno.EIO)},
    "other folder": fail_on_file(errno.EIO, "out"),
    **{f"exit {code}": exit_with(code) for code in (1, 2)},
    **{f"line {is_sent}": raise_at_either_line(is_sent) for is_sent in (False, True)},
}


def test_real_tracebacks_are_grouped_by_kind_even_if_an_order_number_equals_a_code():
    orders = (1, 2, 5, 450, 550, 8025, 1234567)
    assert_grouped_by_kind(
        {
            kind: {stored_digest(task, f"mail-{n}", order=n, to=f"user{n}@shop{n}.example") for n in orders}
            for kind, task in KINDS.items()
        }
    )


TEMPLATES = (
    "POST http://{host}:{port}/{word}/{order} failed: {status} Server Error",
    "HTTPConnectionPool(host='{host}', port={port}): /{word}/{order} returned {status}",
    "cannot connect to {host} port {port} for {to}: [Errno {status}] in /srv/{word}/{order}.csv",
    "Connect call failed ('{host}', {port}); order_id={order}; /{word}/ status_code={status}",
    '{{"order": {order}, "url": "https://{host}/{word}", "port": {port}, "code": {status}}}',
    "({port}, 'deadlock') on {host}.internal at {time}, request {uuid}: /{word} exited with {status}",
)
DETAILS = {
    "host": ("db-1", "db-2", "10.0.0.1", "10.0.0.2", "crm"),
    "port": (8025, 8026),
    "word": ("send", "mark-sent", "v1", "v2"),
    "status": (1, 2, 429, 504),
}


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("template", TEMPLATES)
def test_codes_hosts_ports_and_words_of_paths_split_even_if_they_are_arguments(template, seed):
    rng = random.Random(seed)
    digests = {}
    for _ in range(400):
        details = {name: rng.choice(values) for name, values in DETAILS.items()}
        order = rng.choice([details["port"], details["status"], rng.randrange(10 ** rng.randint(1, 8))])
        arguments = {"order": order, "to": f"{rng.random()}@{rng.choice('abc')}.example"}
        incidental = {"time": f"2027-01-05 10:{rng.randint(10, 59)}:00", "uuid": uuid.UUID(int=rng.getrandbits(128))}
        text = template.format(**details, **arguments, **incidental)
        arguments |= {f"x{n}": value for n, value in enumerate(details.values()) if rng.random() < 0.5}
        digest = digest_error(text, find_identifiers(f"job-{order}", arguments))
        digests.setdefault(tuple(details.values()), set()).add(digest)
    assert_grouped_by_kind(digests)


@pytest.mark.parametrize(
    ("template", "name", "values", "is_shared"),
    [
        ("no such customer: {}", "customer_id", ("cus_1a", "cus_2b"), True),
        ("KeyError: {}", "n", (1000, 2000), True),
        ("mailbox {} is full", "mailbox", (1, 2), True),
        ("the bank answered {}", "n", (429, 504), False),
        ("GET /status/{}", "n", (429, 504), False),
        ("{} is down", "host_id", ("db-1", "db-2"), False),
        ("{}", "text", ("refused 1000 times", "refused 2000 times"), False),
        ("/jobs/{}/run", "step", ("phase1", "phase2"), False),
    ],
)
def test_an_argument_is_masked_only_where_it_surely_identifies_the_job(template, name, values, is_shared):
    first, second = (digest_error(template.format(each), find_identifiers(None, {name: each})) for each in values)
    assert (first == second) == is_shared


def test_a_value_that_the_job_was_not_given_splits_unless_it_names_a_mailbox():
    assert digest_error("/send/1000") != digest_error("/send/2000")
    assert digest_error("<ann@a.example> is full") == digest_error("<bob@a.example> is full")
    assert digest_error("root@a.example: denied") != digest_error("root@b.example: denied")


def test_a_traceback_that_fits_is_pythons_own():
    fault = ValueError("first\nsecond")

    def fail():
        raise fault from KeyError("cause")

    tail = stored_tail(fail)
    assert tail == "".join(traceback.format_exception(ValueError, fault, fault.__traceback__.tb_next)).rstrip()


def test_a_difference_in_the_part_that_was_cut_splits():
    def fail(middle):
        raise ValueError(f"{'a' * 2000} {middle} {'z' * 2000}")

    sent, unsent = (stored_tail(fail, middle=each) for each in ("sent", "unsent"))
    assert failure_line(sent) == failure_line(unsent)
    assert digest_stored_error(sent, ANONYMOUS) != digest_stored_error(unsent, ANONYMOUS)
    without_note = sent.rpartition("\n")[0]  # as a worker of 0.11.0 stores it
    assert digest_stored_error(without_note, ANONYMOUS) is None


def tail_of_command(text):
    return tail_text(text.encode()[-LAST_BYTES:])


def tail_of_response(text):
    return response_outcome(500, {}, text.encode()[:LAST_BYTES], hidden=(), now_ms=0).tail


@pytest.mark.parametrize("store", [tail_of_command, tail_of_response])
def test_truncated_output_has_a_digest_only_if_the_worker_saw_all_of_it(store):
    def digest(middle, padding):
        tail = store(f"{'é' * padding}\n{middle}\n{'é' * padding}")
        assert len(tail.encode()) <= MAX_TAIL_BYTES
        assert set(failure_line(tail)) == {"é"}
        return digest_stored_error(tail, ANONYMOUS)

    assert digest("sent", 1000) == digest("sent", 1000) != digest("unsent", 1000)
    assert digest("sent", LAST_BYTES) is None
