"""The alert rules and the dashboard use existing metrics and commands, and evaluate correctly under promtool."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from fencepost.commands import parser
from fencepost.models.queries import DEFAULT_SCHEDULE_LIMIT, MAX_SCHEDULE_LIMIT
from tests.support.management import cluster

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "deploy" / "monitoring"
PAGE = (ROOT / "docs" / "reference" / "metrics-and-health-checks.md").read_text()
RULES = [rule for group in yaml.safe_load((FOLDER / "alerts.yml").read_text())["groups"] for rule in group["rules"]]
PANELS = json.loads((FOLDER / "dashboard.json").read_text())["panels"]
QUERIES = [target["expr"] for panel in PANELS for target in panel["targets"]]
SCENARIOS = yaml.safe_load((FOLDER / "alerts.test.yml").read_text())["tests"]
HEALTHY_VALUES = {
    "up{": 1,
    "_owner": 1,
    "_connected": 1,
    "_drained": 1,
    "_credential": 1,
    "_timestamp_": 1e9,
    "_days": 999,
    "": 0,
}
"""A healthy value for the first of these strings that a series contains."""


async def exported() -> set[str]:
    """Return the names of all metrics, including those without a sample."""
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
    assert "severity, " in rule["expr"] or rule["labels"]["severity"] in {"critical", "warning"}
    assert len(re.sub(r"\{\{.*?\}\}", "", says["summary"])) < 100
    commands = re.findall(r"`fencepost (?!docs )([^`]*)`", says["description"])
    for command in commands:
        parser().parse_words(re.sub(r"\{\{[^}]*\}\}(/\{\{[^}]*\}\})?", "a/b", command).split())
    assert (
        commands
        or "systemctl" in says["description"]
        or "df -h" in says["description"]
        or "chronyc" in says["description"]
    )


def needs_promtool(test):
    missing = pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool (apt-get install prometheus)")
    return pytest.mark.host(missing(test))


def promtool(*words):
    done = subprocess.run(["promtool", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def check_scenarios(folder, scenarios):
    document = {"rule_files": [str(FOLDER / "alerts.yml")], "evaluation_interval": "15s", "tests": scenarios}
    (folder / "scenarios.yml").write_text(yaml.safe_dump(document))
    promtool("test", "rules", folder / "scenarios.yml")


def relabelled(series, pattern, replacement):
    return [each | {"series": re.sub(pattern, replacement, each["series"])} for each in series]


@needs_promtool
@pytest.mark.gate
def test_alerts_fire_only_when_an_operator_must_act():
    promtool("test", "rules", FOLDER / "alerts.test.yml")
    promtool("check", "config", "--syntax-only", FOLDER / "prometheus.yml")


@needs_promtool
def test_extra_target_labels_change_no_alert(tmp_path):
    extra = r'instance="\1", zone="zone-\1", pod="pod-\1"'
    check_scenarios(
        tmp_path,
        [each | {"input_series": relabelled(each["input_series"], r'instance="(\w)"', extra)} for each in SCENARIOS],
    )


@needs_promtool
@pytest.mark.parametrize("other", ['job="fencepost-eu"', 'job="fencepost", cluster="eu"'])
def test_a_healthy_cluster_hides_no_alert_of_another(tmp_path, other):
    def beside_a_healthy_cluster(scenario):
        """Give each series a twin with the value that would hide the incident if the clusters were merged."""
        twins = relabelled(scenario["input_series"], 'job="fencepost"', other)
        names = {each["series"] for each in twins if other in each["series"]} | {
            f'fencepost_owner{{{other}, instance="a"}}'
        }
        values = {name: next(value for part, value in HEALTHY_VALUES.items() if part in name) for name in names}
        healthy = [{"series": name, "values": f"{value}x500"} for name, value in values.items()]
        return scenario | {"input_series": scenario["input_series"] + healthy}

    check_scenarios(tmp_path, [beside_a_healthy_cluster(each) for each in SCENARIOS if each["input_series"]])


@needs_promtool
@pytest.mark.gate
def test_dashboard_panels_show_only_the_selected_cluster(tmp_path):
    own = 'voter="node2", worker="w1", namespace="billing", schedule="close", state="Failed"'
    metrics = sorted({name for query in QUERIES for name in re.findall(r"fencepost_\w+", query)})
    series = [
        {
            "series": f'{name}{{{labels}, instance="a", {own}{condition}}}',
            "values": "1x10" if name == "fencepost_owner" else "0+1x10",
        }
        for name in metrics
        for condition in ((', condition="failing"', ', condition="outstanding"') if "condition" in name else ("",))
        for labels in ('job="fencepost-eu"', 'job="fencepost", cluster="eu"')
    ]

    def panels_with_data(job, cluster):
        queries = (query.replace("$job", job).replace("$cluster", cluster) for query in QUERIES)
        return " + ".join(f"(count(({query}) != 0) > bool 0 or vector(0))" for query in queries)

    shown = len(QUERIES) - 1  # no voter is disconnected
    expected = {("fencepost", ""): 0, ("fencepost-eu", ""): shown, ("fencepost", "eu"): shown}
    checks = [
        {"expr": panels_with_data(*selected), "eval_time": "5m", "exp_samples": [{"labels": "{}", "value": count}]}
        for selected, count in expected.items()
    ]
    check_scenarios(tmp_path, [{"interval": "1m", "input_series": series, "promql_expr_test": checks}])
