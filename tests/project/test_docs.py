"""Facts and names in the documentation match the code."""

import os
import re
import shutil
import subprocess
import time
from datetime import datetime
from pathlib import Path

import pytest

from fencepost.runner import ids
from tests.support.scripted_voter import ScriptedVoter, responds_json

ROOT = Path(__file__).parents[2]


def test_the_documented_id_vector_matches_the_code() -> None:
    text = (ROOT / "docs" / "reference" / "run-states.md").read_text()
    rows = dict(re.findall(r"^\| ([a-z_ ]+) \| `([^`]+)` \|$", text, re.MULTILINE))
    instant_ms = int(datetime.fromisoformat(rows["occurrence"]).timestamp() * 1000)
    assert ids.run_id(rows["cluster_id"], rows["schedule_id"], rows["occurrence"], instant_ms) == rows["run_id"]
    assert ids.idempotency_key(rows["schedule_id"], rows["occurrence"]) == rows["idempotency key"]


def test_every_guarantee_in_the_coverage_table_lists_existing_tests():
    rows = re.findall(r"^\| (?!Guarantee )(.+?) \|(.*)\|$", (ROOT / "tests" / "coverage.md").read_text(), re.MULTILINE)
    assert rows
    for guarantee, cell in rows:
        paths = re.findall(r"`([^`]+)`", cell)
        assert paths, guarantee
        assert [path for path in paths if not (ROOT / "tests" / path).exists()] == []


def test_the_readme_states_the_production_warnings() -> None:
    section = (ROOT / "README.md").read_text().partition("\n## Limits\n")[2].partition("\n## ")[0]
    assert re.findall(r"^- \*\*(.*?)\*\*", section, re.MULTILINE) == [
        "Bearer tokens neither encrypt traffic nor stop a malicious voter.",
        "A retry may repeat effects.",
        "Effects are not exactly once.",
        "Fencepost alone does not make a system production-ready.",
    ]


def test_each_release_opens_with_at_most_five_highlights():
    _, *releases, _first_release = (ROOT / "CHANGELOG.md").read_text().split("\n## ")
    assert releases
    for release in releases:
        heading, opening = release.split("\n\n")[:2]
        assert 1 <= len(re.findall(r"(?m)^- ", opening)) <= 5, f"{heading} opens with one to five highlights"


@pytest.mark.skipif(shutil.which("curl") is None, reason="the lines are for curl")
def test_curl_examples_use_a_valid_idempotency_key(tmp_path: Path) -> None:
    text = (ROOT / "docs" / "reference" / "authentication.md").read_text()
    (lines,) = re.findall(r"^```sh\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    token = tmp_path / "operator.token"
    token.write_text("a-token\n")
    with ScriptedVoter(responds_json(200, {"run_id": "r1"}), responds_json(200, {"run_id": "r2"})) as voter:
        env = {"PATH": os.environ["PATH"], "url": voter.url, "token_file": str(token)}
        for _ in range(2):
            subprocess.run(["sh", "-ec", lines], env=env, check=True, capture_output=True)
    one, other = voter.requests
    assert (one.line, one.headers["authorization"]) == ("POST /v1/trigger HTTP/1.1", "Bearer a-token")
    assert one.headers["content-type"] == "application/json"
    keys = [each.headers["idempotency-key"] for each in (one, other)]
    assert keys[0] != keys[1]
    assert all(abs((ids.uuid7_ms(key) or 0) - time.time() * 1_000) < 60_000 for key in keys)
