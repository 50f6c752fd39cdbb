"""Imported pipelines fail when any of their commands does, or else have a note."""

import os
import subprocess

import pytest

from fencepost.schedules.importing.job import Defaults
from fencepost.worker.engine.commands.pipefail import find_pipefail_shell, with_pipefail
from tests.fencepost.schedules.importing.test_secret_variables import cronjob, dkron, timer
from tests.support.imported import run_import

NOTE = "only the last command"
SOURCES = {
    "crontab": lambda line: f"0 3 * * * {line}\n",
    "bash crontab": lambda line: f"SHELL=/bin/bash\n0 3 * * * {line}\n",
    "systemd": lambda line: timer(f"ExecStart=/bin/sh -c '{line}'"),
    "kubernetes": lambda line: cronjob("sh", "-ec", line),
    "dkron": lambda line: dkron(command=line, shell="true"),
}


def succeeds(command):
    shell = find_pipefail_shell(os.environ["PATH"])
    argv = with_pipefail(command.argv, shell) if command.pipefail else command.argv
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize(
    ("line", "is_sound", "has_note"),
    [
        ("false | cat", False, False),
        ("true --yes header | cat", True, False),
        ("yes | head -1", True, True),
        ("echo a | /bin/grep b | cat", True, True),
        ("/usr/bin/seq 99999 | sed 1q", True, True),
        ("/usr/bin/seq 99999 | awk {exit}", True, True),
        ("/usr/bin/seq 99999 | read first", True, True),
        ("false | sed s/q1/b/ | while read line; do :; done", False, False),
        ("if false | cat; then true; else false; fi", True, True),
    ],
)
def test_only_a_real_failure_fails_the_job(tmp_path, source, line, is_sound, has_note):
    found = run_import(tmp_path, SOURCES[source](line))
    assert (succeeds(found.only().command), NOTE in found.job_comments()) == (is_sound, has_note)


@pytest.mark.parametrize(
    ("source", "pods", "has_note"),
    [
        ("0 3 * * * flock /lock sh -c 'a | b'\n", False, True),
        ("0 3 * * * a | b%input\n", False, True),
        (timer("EnvironmentFile=/etc/a", "ExecStart=/bin/sh -c 'a | b'"), False, True),
        (cronjob("sh", "-c", "a | b"), True, True),
        ("0 3 * * * a%input\n", False, False),
        ("0 3 * * * psql -c 'select 1 | 2'\n", False, False),
        ("0 3 * * * bash -o pipefail -c 'a | b'\n", False, False),
        (timer("EnvironmentFile=/etc/a", "ExecStart=/bin/a"), False, False),
    ],
)
def test_a_pipeline_out_of_reach_has_a_note(tmp_path, source, pods, has_note):
    found = run_import(tmp_path, source, defaults=Defaults(pods=pods))
    assert ("command.pipefail" in found.text, NOTE in found.job_comments()) == (False, has_note)
