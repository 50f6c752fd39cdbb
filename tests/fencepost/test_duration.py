from datetime import timedelta

import pytest

from fencepost.duration import MAX_DURATION_MS, BadDuration, parse_duration_ms


@pytest.mark.parametrize(
    ("text", "right"),
    [("1ms", 1), ("30s", 30_000), ("5m", 300_000), ("2h", 7_200_000), ("3650d", MAX_DURATION_MS), ("007s", 7_000)],
)
def test_a_number_and_a_unit(text: str, right: int) -> None:
    assert parse_duration_ms(text) == right


@pytest.mark.parametrize(
    "text",
    [
        "",
        "30",
        "s",
        "P",
        "P1DT",
        "1h30",
        "1,5h",
        "30s1m",
        "1h1h",
        "01:30",
        "-1s",
        "+1s",
        "1e3s",
        "٣s",
        "9" * 40 + "s",
    ],
)
def test_an_invalid_duration_is_rejected_with_the_expected_form(text: str) -> None:
    with pytest.raises(BadDuration, match="30s"):
        parse_duration_ms(text)


@pytest.mark.parametrize("text", ["0s", "0ms", "3651d", "999999999999999d"])
def test_zero_and_more_than_ten_years_are_rejected(text: str) -> None:
    with pytest.raises(BadDuration, match="at most 3650d"):
        parse_duration_ms(text)


def test_zero_is_accepted_where_allowed() -> None:
    assert parse_duration_ms("0s", min_ms=0) == 0


@pytest.mark.parametrize(
    ("spellings", "expected"),
    [
        (
            ["1h30m", "1h 30m", "1H30M", "90 min", "1.5h", " 90 Minutes ", "1 hour and 30 minutes", "PT1H30M"],
            timedelta(minutes=90),
        ),
        (["1 day", "P1D", "24hrs"], timedelta(days=1)),
        (["PT15M", "pt900s"], timedelta(minutes=15)),
        (["2 weeks", "P2W", "1w, 7d"], timedelta(weeks=2)),
        (["1.001s", "1s1ms", "PT1.001S"], timedelta(milliseconds=1001)),
    ],
)
def test_equivalent_spellings(spellings, expected):
    assert {timedelta(milliseconds=parse_duration_ms(each)) for each in spellings} == {expected}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("1M", "minutes or months"),
        ("P1M", "vary in length"),
        ("1 year", "vary in length"),
        ("0.5ms", "multiple of 1ms"),
    ],
)
def test_ambiguous_or_inexact_durations_are_rejected(text, cause):
    with pytest.raises(BadDuration, match=cause):
        parse_duration_ms(text)
