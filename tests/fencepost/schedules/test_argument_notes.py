"""`validate` notes a setting that has slipped under `args`, and still succeeds."""

import json
import re
import subprocess

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, HANG_S

pytestmark = pytest.mark.processes

SCHEDULE = """
[[schedule]]
namespace = "shop"
name = "payout"
cron = "0 6 * * *"

[schedule.call]
task = "pay"

[schedule.call.args]
name = "Acme"
region = "secret-region"
required = true
required_within = "1h"
timeout = "10m"
"""
TASKS = """
import fencepost

@fencepost.task({name!r})
def pay(name: str, region: str, {parameters}): ...
"""
SLIPPED = {"required": "[[schedule]]", "required_within": "[[schedule]]", "timeout": "[schedule.call]"}


@pytest.mark.parametrize(
    ("task", "parameters", "noted"),
    [
        (None, "", SLIPPED),
        ("another", "required: bool", SLIPPED),
        ("pay", "required_within: str, timeout: str", {"required": "[[schedule]]"}),
        ("pay", "required: bool, required_within: str, timeout: str", {}),
    ],
    ids=["no module", "not imported", "not taken", "taken"],
)
def test_a_setting_under_args_is_noted_unless_the_task_takes_it(tmp_path, task, parameters, noted):
    (tmp_path / "schedules.toml").write_text(SCHEDULE)
    (tmp_path / "jobs.py").write_text(TASKS.format(name=task, parameters=parameters))
    argv = [*FENCEPOST, "validate", "schedules.toml", "--json", *(["--tasks", "jobs"] if task else [])]
    done = subprocess.run(argv, cwd=tmp_path, env=ENVIRON, capture_output=True, text=True, timeout=HANG_S, check=True)
    assert dict(re.findall(r"note: shop/payout: (\w+) is under args.* right below (\[.*\])", done.stderr)) == noted
    assert ("--tasks" in done.stderr) == (task != "pay")
    assert "secret-region" not in done.stderr
    assert "under args" not in str(json.loads(done.stdout))
