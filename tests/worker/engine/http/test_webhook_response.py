"""Every form in which an HTTP response can ask for a retry delay."""

from datetime import UTC, datetime

import pytest

from fencepost.worker.engine.http.webhook_response import response_outcome
from fencepost.worker.protocol import MAX_RETRY_AFTER_MS
from fencepost.worker.protocol.retry_after import retry_after_ms
from tests.support.time_zone import local_time_zone

NOW_MS = int(datetime(1994, 11, 6, 8, 49, 7, tzinfo=UTC).timestamp() * 1000)


@pytest.mark.parametrize(
    ("text", "expected_ms"),
    [
        ("120", 120_000),
        (" 0 ", 0),
        ("1.5", 1_500),
        ("9" * 5_000, MAX_RETRY_AFTER_MS),
        ("Sun, 06 Nov 1994 08:49:37 GMT", 30_000),  # the three forms of RFC 9110, 5.6.7
        ("Sunday, 06-Nov-94 08:49:37 GMT", 30_000),
        ("Sun Nov  6 08:49:37 1994", 30_000),
        ("Sun, 06 Nov 1994 08:00:00 GMT", 0),
        ("Fri, 31 Dec 9999 23:59:59 GMT", MAX_RETRY_AFTER_MS),
        (None, None),
        ("", None),
        ("-5", None),
        ("soon", None),
        ("nan", None),
        ("1e3", None),
        ("٣", None),
        ("Sun, 99 Nov 1994 08:49:37 GMT", None),
    ],
)
def test_retry_after(text: str | None, expected_ms: int | None) -> None:
    with local_time_zone("Asia/Tokyo"):  # a date without a zone must not be read as local time
        assert retry_after_ms(text, None, now_ms=NOW_MS) == expected_ms


def test_a_retry_after_date_is_relative_to_the_servers_date_header() -> None:
    """The endpoint's clock is an hour ahead."""
    until, written = "Sun, 06 Nov 1994 09:49:37 GMT", "Sun, 06 Nov 1994 09:49:07 GMT"
    assert retry_after_ms(until, written, now_ms=NOW_MS) == 30_000


def test_an_excerpt_is_masked_then_cut_at_a_character_boundary() -> None:
    outcome = response_outcome(500, {}, b"x" * 976 + "s3cret-žž".encode(), hidden={"s3cret-žž"}, now_ms=0)
    assert outcome.tail.partition("\n")[2] == "x" * 976 + "[hid"
    assert response_outcome(500, {}, b"\xff" * 2_000, hidden=(), now_ms=0).tail.endswith("]\n" + "\ufffd" * 326)
