"""Check the manual's commands, variables and states against the product."""

import json
import re
import shlex
import subprocess
import sys
import tomllib
from string import Template
from typing import get_args, get_type_hints

import pytest

from fencepost.commands import parser
from fencepost.models.once import PERIOD_HELD, PERIOD_OMITTED, UPSTREAM_SETTLED
from fencepost.models.outstanding.resolutions import UNRECORDED
from fencepost.models.schedules import REPLAYABLE
from fencepost.runner.checkpoint.records import AttemptState, RunState
from fencepost.runner.checkpoint.states import occurrence
from fencepost.runner.checkpoint.states.run import WITHDRAWN
from fencepost.runner.schedule_spec import Missed
from fencepost.worker.engine.commands.command import INHERITED_VARIABLES
from tests.project import variable_reference
from tests.support.examples import write_python_examples
from tests.support.one_machine import dev
from tests.support.processes import ENVIRON, FENCEPOST, ROOT, wait_for
from tests.support.required import site_with

DOCS = ROOT / "docs"
GUIDES = "\n".join(
    page.read_text()
    for page in [
        ROOT / "README.md",
        *ROOT.glob("examples/*/README.md"),
        *(page for part in ("start", "jobs", "operate", "incidents") for page in DOCS.glob(f"{part}/*.md")),
    ]
)


def commands(text):
    """Return the arguments of each `$ fencepost` example, up to the first shell operator."""
    return [shlex.split(line, comments=True) for line in re.findall(r"(?m)^\$ fencepost ([^|&<>\n]+)", text)]


def test_example_commands_parse():
    values = {
        "CLUSTER_ID": "7a6e2f3c-0000-4000-8000-000000000001",
        "LOST_HOST": "app-2",
        "REVISION": "41",
        "ROWS": "--row 44518eb0:1:41",
    }
    examples, cli = commands(Template(GUIDES).safe_substitute(values)), parser()
    assert examples
    for arguments in examples:
        assert cli.parse_words(arguments).command.split()[0] == arguments[0]


def test_install_commands_use_the_current_version():
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert set(re.findall(r"fencepost[-_](\d[\d.]+)-", GUIDES)) == {version}


def test_every_environment_variable_is_documented():
    page = (DOCS / "reference" / "environment-variables.md").read_text()
    in_tables = {name for names in variable_reference.GROUPS.values() for name in names}
    assert in_tables | variable_reference.UNLISTED == variable_reference.variables()
    assert set(re.findall(r"`FENCEPOST_(\w+)`", page)) == variable_reference.variables() - {"TASK_MODULES"}
    assert f"only `{'`, `'.join(INHERITED_VARIABLES[:-1])}` and `{INHERITED_VARIABLES[-1]}`" in page


@pytest.mark.parametrize(("heading", "states"), [("a run", RunState), ("an attempt", AttemptState)])
def test_every_state_is_documented(heading, states):
    page = (DOCS / "reference" / "run-states.md").read_text()
    section = page.partition(f"## States of {heading}\n")[2].partition("\n## ")[0]
    table = section.partition("| State | Meaning |")[2]
    cells = re.findall(r"(?m)^\| (.*?) \|", table)
    assert set(", ".join(cells).split(", ")) == {state.value for state in states}


def test_every_skip_reason_is_documented():
    planned = get_args(get_type_hints(Missed)["reason"])
    verdicts = {value for name, value in vars(occurrence).items() if name.isupper() and isinstance(value, str)}
    not_skips = {
        occurrence.HAS_RUN,
        occurrence.BEFORE_CREATION,
        occurrence.UNPLANNED,
        occurrence.SUCCEEDED,
        occurrence.RESOLVED_DONE,
        occurrence.RESOLVED_NOT_NEEDED,
    }
    page = (DOCS / "reference" / "run-states.md").read_text()
    section = page.partition("## Skip reasons\n")[2].partition("\n## ")[0]
    documented = set(re.findall(r"(?m)^\| `(\w+)` \|", section))
    of_once = {PERIOD_HELD, PERIOD_OMITTED, UPSTREAM_SETTLED}
    assert documented == {*planned, *REPLAYABLE, *verdicts, *of_once, WITHDRAWN, UNRECORDED} - not_skips


async def test_the_quickstart_draws_no_warning(tmp_path):
    (schedule,) = re.findall(r"(?s)```toml\n(.*?)```", (DOCS / "start" / "quickstart.md").read_text())
    (tmp_path / "schedules.toml").write_text(schedule)
    site = await site_with()
    await site.cli(f"apply -f {tmp_path / 'schedules.toml'}")
    for command in ("trigger", "disable", "enable"):
        assert not (await site.named(f"/v1/{command}", "hello")).get("warnings")


@pytest.mark.processes
def test_the_quickstart_works(tmp_path):
    page = (DOCS / "start" / "quickstart.md").read_text()
    (schedule,) = re.findall(r"(?s)```toml\n(.*?)```", page)
    (tmp_path / "schedules.toml").write_text(
        re.sub(r'every = ".*"', 'every = "1h"', schedule)
    )  # so that `logs` finds the triggered run
    start, *steps = commands(page)
    assert start == ["dev", "schedules.toml"]
    with dev(tmp_path) as (_, log):
        wait_for("the schedule", lambda: "demo/hello created" in log.read_text())
        output = {
            step[0]: subprocess.check_output([*FENCEPOST, *step], cwd=tmp_path, env=ENVIRON, text=True)
            for step in steps
        }
    assert "hello at 20" in output["trigger"]
    assert "Succeeded" in output["runs"]


@pytest.mark.processes
def test_the_python_tutorial_works(tmp_path):
    write_python_examples("docs/start/python.md", tmp_path)
    (tmp_path / "schedules.toml").touch()
    start, trigger, show = commands((DOCS / "start" / "python.md").read_text())

    def run(*argv):
        return subprocess.check_output(argv, cwd=tmp_path, env=ENVIRON, text=True)

    with dev(tmp_path, *start[1:]) as (_, log):
        wait_for("the schedule", lambda: "shop/report created" in log.read_text())
        run(*FENCEPOST, *trigger)
        assert [run(sys.executable, "order.py") for _ in range(2)] == ["Succeeded\n"] * 2
        attempts = json.loads(run(*FENCEPOST, *show, "--json"))["attempts"]
    assert [attempt["state"] for attempt in attempts] == ["Failed", "Succeeded"]


def test_the_site_opens_with_the_example_that_the_readme_tests():
    (example,) = re.findall(r"(?s)```python\n.*?```", (DOCS / "README.md").read_text())
    assert example in (ROOT / "README.md").read_text()
