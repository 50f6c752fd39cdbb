"""Source code asks for a kind by name (`run.is_delivery`, `IS_JOB`) and does not infer it from another field."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SCHEMA = "runner/checkpoint/tables/schema.py"
DRAFTS = "runner/checkpoint/tables/alerts/notifications.py"  # reads the trigger that it tests

# What to write instead, the raw spelling, an example of it, and the files that may use it.
SPELLINGS = [
    ("spec.is_delivery", r"isinstance\([\w.]+\.target, WebhookTarget", "isinstance(a.target, WebhookTarget)", ()),
    ("run.is_delivery", r"\brun\.endpoint is (not )?None", "run.endpoint is None", ()),
    ("attempt.is_delivery", r"\battempt\.timeout_ms is (not )?None", "attempt.timeout_ms is not None", ()),
    ("run.kind", r"""["']@(remote|pod)|\.needs (is |in |not in |[!=]=)""", "run.needs is None", ("worker/protocol/kinds.py",)),
    ("spec.is_rule", r"isinstance\([\w.]*spec\.trigger, OnEvents\)", "isinstance(spec.trigger, OnEvents)", (DRAFTS,)),
    ("spec.is_job or run.is_job", r"\bis_job\([\w.]*(spec\.name|run\.schedule)\)", "is_job(run.schedule)", ()),
    ("IS_SCHEDULE, IS_RULE or IS_JOB", r"\blistens *([<>!=]+ *-?\d|IN\b)", "listens >= 0", (SCHEMA,)),
    ("IS_DELIVERY or NOT_DELIVERY", r"\bendpoint IS (NOT )?NULL", "endpoint IS NULL", (SCHEMA,)),
]  # fmt: skip


def narrows(line: str, following: str, spelling: str) -> bool:
    """Whether a test only proves to mypy that the value used right after it exists."""
    value = re.search(r"\w+(\.\w+)+", spelling)
    used = value is not None and f"{line}\n{following}".count(value[0]) > 1
    return used or line.lstrip().startswith("assert ")


@pytest.fixture(scope="module")
def sources():
    paths = (path for package in ("runner", "worker", "fencepost") for path in (ROOT / package).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


@pytest.mark.parametrize(("name", "pattern", "example", "allowed"), SPELLINGS, ids=[row[0] for row in SPELLINGS])
def test_kinds_are_not_inferred(sources, name, pattern, example, allowed):
    assert re.search(pattern, example)
    found = []
    for path, text in sources.items():
        if path in allowed or not re.search(pattern, text):
            continue
        lines = text.split("\n")
        for n, line in enumerate(lines):
            if (raw := re.search(pattern, line)) and not narrows(line, "\n".join(lines[n + 1 : n + 3]), raw[0]):
                found.append(f"{path}:{n + 1}")
    assert not found, f"use {name}"
