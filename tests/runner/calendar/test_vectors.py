"""One test for each vector in tests/runner/calendar/vectors.json."""

import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from fencepost.runner.calendar import BadExpression, check_trigger
from fencepost.runner.schedule_spec import Cron
from tests.support.calendar import next_after

CASES: list[dict[str, Any]] = json.loads(Path(__file__).with_name("vectors.json").read_text())
REFUSED = [case for case in CASES if case.get("expect_error")]
EXPECTED = [case for case in CASES if case not in REFUSED]


def ms(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp() * 1000)


def text(at_ms: int) -> str:
    return datetime.fromtimestamp(at_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def test_the_vector_file_is_complete() -> None:
    assert {case["class"] for case in CASES} == {"core", "policy", "ext"}
    assert len(REFUSED) + len(EXPECTED) == len(CASES) == 75


@pytest.mark.parametrize("case", EXPECTED, ids=lambda case: case["id"])
def test_expected_occurrences(case: dict[str, Any]) -> None:
    trigger, found, after_ms = Cron(case["expr"]), [], ms(case["after"])
    check_trigger(trigger, case["tz"])
    for _ in case["expect"]:
        planned = next_after(trigger, case["tz"], 0, after_ms)
        assert planned is not None
        assert planned.at_ms > after_ms
        after_ms = planned.at_ms
        found.append(text(after_ms))
    assert found == case["expect"]


@pytest.mark.parametrize("case", REFUSED, ids=lambda case: case["id"])
def test_refused_expressions(case: dict[str, Any]) -> None:
    with pytest.raises(BadExpression) as caught:
        check_trigger(Cron(case["expr"]), case.get("tz", ""))
    assert "\n" not in str(caught.value)
    assert len(str(caught.value)) < 200
