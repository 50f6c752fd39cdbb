"""Damaged or oversized input yields a valid schedule file or a one-line error."""

import json
import re
import shlex
import subprocess
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.errors import InputError
from fencepost.schedules.importing import dkron, documents
from fencepost.schedules.importing.job import Defaults
from tests.support.imported import run_import
from tests.support.processes import ENVIRON, FENCEPOST

TIMER = "[Timer]\nOnCalendar=daily\n[Service]\n"
CRONJOB = """\
kind: CronJob
metadata: {name: &n a}
spec:
  schedule: "TZ=UTC 0 1 */2 * ?"
  startingDeadlineSeconds: 60
  jobTemplate: {spec: {backoffLimit: 1, template: {spec: {containers: [{command: [*n, $(A)], env: [{name: A}]}]}}}}
"""
SAMPLES = {
    "cron": "RANDOM_DELAY=5\nCRON_TZ=UTC\nHOME=/a\n0~30 1~3 * * mon root -n ./a 'b' %c &\n",
    "supercronic": "A=1\n0 15 4 */2 * ? 2030-2031 /bin/a\n",
    "anacron": "START_HOURS_RANGE=3-22\n1 5 a /bin/a\n3 0 b /bin/b \\\n c\n",
    "systemd": "# /u/a@x.timer\n[Timer]\nOnCalendar=Mon *-*~7/1 1..3:0/5 UTC\nOnCalendar=2030-1-1\nRandomizedDelaySec=5m\n"
    "# /u/a@.service\n[Service]\nUser=a\nEnvironment=A=%I\nUMask=7\nRuntimeMaxSec=1h\nExecStart=-%h/a $A ${A} \\x41\n",
    "kubernetes": CRONJOB,
    "dkron": '[{"name":"a","schedule":"@every 1h","retries":1,"executor":"shell","tags":{"a":"b:1"},"parent_job":"",'
    '"expires_at":"2030-01-01T00:00:00Z","executor_config":{"command":"a b","timeout":"1s","env":"A=1"}}]',
}
FRAGMENTS = ["", "0", "-1", "²", "9" * 19, "9" * 5000, "1e999", "null", "[]", "{}", "\\ud800", "\\x00", "\\U00110000"]
FRAGMENTS += ["${X}", "%H", "/0", "!!bool ", "!!int ", *"\n\u2028\xa0\x1c '\"\\%*~,@=$"]


@pytest.mark.parametrize("name", SAMPLES)
def test_mutated_input_never_crashes(tmp_path, name):
    assert run_import(tmp_path, SAMPLES[name]).schedules
    random, errors = Random(name), []
    for _ in range(100):
        tokens = re.findall(r"\d+|\w+|\W", SAMPLES[name])
        for _ in range(random.randint(1, 2)):
            tokens[random.randrange(len(tokens))] = random.choice(FRAGMENTS)
        try:
            run_import(tmp_path, "".join(tokens))
        except InputError as error:
            errors.append(str(error))
    assert not [each for each in errors if "\n" in each]


@given(st.lists(st.text("a@:,+%é文 '\"\\;$(#"), min_size=1, max_size=4))
def test_quoted_dkron_arguments_round_trip(argv):
    raw = {"name": "a", "schedule": "@daily", "executor": "shell", "executor_config": {"command": shlex.join(argv)}}
    (job,) = dkron.jobs([raw], Defaults())
    assert (job.schedule.command.argv, job.review.blockers) == (tuple(argv), [])


def aliases(first, template, levels):
    lines = (f"a{n + 1}: &a{n + 1} {template.replace('X', f'*a{n}')}\n" for n in range(levels))
    return f"kind: CronJob\na0: &a0 {first}\n{''.join(lines)}"


DOUBLING = [{"name": "A", "value": "x"}, *[{"name": "A", "value": "$(A)$(A)"}] * 60]
EXCESSIVE = {
    "json-depth": (lambda: "[" * 5000 + "]" * 5000, "nesting levels"),
    "json-values": (lambda: "[" + "[]," * 1_000_000, "values"),
    "yaml-depth": (lambda: "kind: CronJob\na: " + "[" * 100_000, "nesting"),
    "alias-depth": (lambda: aliases("a", "[X]", 500), "nesting levels"),
    "alias-values": (lambda: aliases("a", "[X, X, X, X]", 20), "values after expanding"),
    "alias-merge": (lambda: aliases("{a: 1}", "{<<: [X, X]}", 40), "values after expanding"),
    "alias-text": (lambda: aliases("a" * 100_000, "[X, X]", 12), "characters after expanding"),
    "alias-cycle": (lambda: "kind: List\nitems: &a [{items: *a}]", "refers to itself"),
    "pod-variables": (lambda: CRONJOB.replace("[{name: A}]", json.dumps(DOUBLING)), "expanded variables"),
    "unit-variables": (lambda: f"{TIMER}Environment=A={'a' * 9000}\nExecStart=a {'${A}' * 9000}", "expanded variables"),
    "cron-variables": (lambda: f"A={'a' * 60_000}\n" + "@daily a\n" * 1000, "translated jobs"),
    "jobs": (lambda: "@daily a\n" * 20_001, "20,000 jobs"),
    "lines": (lambda: "\n" * 500_001 + "@daily a", "lines"),
    "line": (lambda: "@daily " + "a" * 70_000, "per line"),
    "continuation": (lambda: TIMER + "abcdefgh\\\n" * 10_000, "per line"),
}


@pytest.mark.parametrize("name", EXCESSIVE)
def test_excessive_input_is_refused(tmp_path, name):
    build, reason = EXCESSIVE[name]
    with pytest.raises(InputError, match=reason):
        run_import(tmp_path, build())


@pytest.mark.parametrize("argument", ["huge", "-"])
def test_huge_file_is_refused_under_a_memory_cap(tmp_path, argument):
    command = ["sh", "-c", 'ulimit -v 524288; exec "$@"', "sh", *FENCEPOST, "import", argument]
    with (tmp_path / "huge").open("w+b") as file:
        file.truncate(2 << 30)
        done = subprocess.run(command, stdin=file, cwd=tmp_path, env=ENVIRON, capture_output=True, check=False)
    assert (done.returncode, done.stdout, done.stderr.count(b"\n")) == (2, b"", 1)
    assert b"exceeds the limit" in done.stderr


def test_empty_yaml_documents_count_toward_the_limit(monkeypatch):
    monkeypatch.setattr(documents, "MAX_VALUES", 100)
    assert len(documents.parse_documents("---\n" * 30)) == 30
    with pytest.raises(InputError, match="100 values"):
        documents.parse_documents("---\n" * 40)
