"""The alerts and the dashboard ask for metrics that there are, and tell people commands that there are."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from fencepost.cli.commands import parser
from fencepost.runner.management.api.metrics import DEFAULT_SCHEDULE_LIMIT, MAX_SCHEDULE_LIMIT
from tests.support.management import cluster

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "deploy" / "monitoring"
PAGE = (ROOT / "docs" / "reference" / "metrics-and-health-checks.md").read_text()
RULES = [rule for group in yaml.safe_load((FOLDER / "alerts.yml").read_text())["groups"] for rule in group["rules"]]
PANELS = json.loads((FOLDER / "dashboard.json").read_text())["panels"]
QUERIES = [target["expr"] for panel in PANELS for target in panel["targets"]]


async def exported() -> set[str]:
    """Return the names of all metrics; a family without a sample has its head, too."""
    voter, _ = cluster()
    object.__setattr__(voter.management, "certificates", lambda: {"node1": 0})  # without TLS there are none
    return set(re.findall(r"^# TYPE (\S+)", (await voter.ask("GET", "/metrics")).body.decode(), re.MULTILINE))


async def test_alerts_and_dashboard_use_existing_metrics() -> None:
    asked = {
        name for query in [*QUERIES, *(rule["expr"] for rule in RULES)] for name in re.findall(r"fencepost_\w+", query)
    }
    assert len(asked) > 10
    assert asked <= await exported()


async def test_documented_metrics_match_the_code() -> None:
    cells = re.findall(r"^\| (`fencepost_[^|]*) \|", PAGE, re.MULTILINE)
    named = [name for cell in cells for name in re.findall(r"`(\w+)`", cell)]
    assert sorted(named) == sorted(await exported())
    assert f"the first {DEFAULT_SCHEDULE_LIMIT:,} by namespace and name" in PAGE
    assert f"{MAX_SCHEDULE_LIMIT:,} at most" in PAGE


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule["alert"])
def test_an_alert_says_what_happened_and_what_to_do(rule: dict[str, Any]) -> None:
    says = rule["annotations"]
    assert rule["labels"]["severity"] in {"critical", "warning"}
    assert len(re.sub(r"\{\{.*?\}\}", "", says["summary"])) < 100
    commands = re.findall(r"`fencepost ([^`]*)`", says["description"])
    for command in commands:
        parser().parse_words(re.sub(r"\{\{[^}]*\}\}(/\{\{[^}]*\}\})?", "a/b", command).split())
    assert (
        commands
        or "systemctl" in says["description"]
        or "df -h" in says["description"]
        or "chronyc" in says["description"]
    )
    for page in re.findall(r"docs/\S+\.md", says["description"]):
        assert (ROOT / page).exists()


@pytest.mark.host
@pytest.mark.skipif(
    shutil.which("promtool") is None, reason="this host has no promtool (Debian: apt-get install prometheus)"
)
def test_the_alerts_fire_when_a_human_must_act_and_not_before(tmp_path: Path) -> None:
    """The dashboard's queries are checked as rules are."""
    rules = [{"record": f"panel{n}", "expr": query} for n, query in enumerate(QUERIES)]
    (tmp_path / "panels.yml").write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": rules}]}))
    for command in (
        ["test", "rules", FOLDER / "alerts.test.yml"],
        ["check", "rules", FOLDER / "alerts.yml", tmp_path / "panels.yml"],
        ["check", "config", "--syntax-only", FOLDER / "prometheus.yml"],
    ):
        done = subprocess.run(["promtool", *command], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
