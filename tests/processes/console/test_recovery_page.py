"""Runs the commands of docs/recovery.md and its pages on real voters, and compares their output with the guide's.

Before each section, the test causes the incident that it describes: a worker crashes, hangs or loses its host.
The guide's `console` blocks run in a shell, and its `text` blocks on a voter's standard input.
"""

import hashlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from string import Template
from typing import NamedTuple

import pytest

from fencepost.worker.engine.linux import host
from tests.support.processes import ROOT, STABLE_OWNER, Cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, launches, release_jobs, timestamps_between
from tests.support.stdin import StdinRunner

pytestmark = [pytest.mark.processes]

SCHEDULE = """
[[schedule]]
namespace = "billing"
name = "{name}"
every = "1h"
command = {{ argv = ["sh", "-c", '''{script}'''] }}
"""
KILL_JOB = 'kill $(grep -ls "FENCEPOST_RUN_ID=$RUN" /proc/[0-9]*/environ | cut -d/ -f3)'
ENVIRON_FILES = "/proc/[0-9]*/environ"
SCHEDULES = ("close", "report", "ledger")
READ_COMMANDS = ("show", "unknown", "status", "runs")


class Step(NamedTuple):
    """A command of the guide, and the lines of output shown beneath it."""

    command: str
    expected: Sequence[str] = ()
    is_stdin: bool = False


def read_sections() -> dict[str, list[Step]]:
    """Return the guide's steps by incident, in order."""
    runbook = (ROOT / "docs" / "recovery.md").read_text().partition("## The same steps as commands")[2]
    commands, _, stdin = runbook.partition("## If the CLI is unavailable")
    pages = ROOT / "docs" / "incidents"
    crash, _, freeze = (pages / "worker-crashed.md").read_text().partition("## Freeze the cluster")
    texts = {
        "unclear cause": freeze,
        "crash": crash + commands,
        "stuck cancellation": (pages / "stuck-in-cancelling.md").read_text(),
        "lost host": (pages / "host-lost.md").read_text(),
        "no CLI": stdin,
    }
    sections = {}
    for title, text in texts.items():
        sections[title] = []
        for language, block in re.findall(r"^```(console|text)\n(.*?)^```", text, re.DOTALL | re.MULTILINE):
            sections[title] += parse_steps(block, is_stdin=language == "text")
        assert sections[title], title
    return sections


def parse_steps(block: str, *, is_stdin: bool) -> list[Step]:
    steps = []
    for line in block.splitlines():
        # Standard input has no prompt, but each of its commands in the guide names a configuration.
        is_command = line.startswith("$ ") or (is_stdin and "--config" in line)
        if is_command:
            expected = []
            steps.append(Step(line.removeprefix("$ "), expected, is_stdin))
        else:
            expected.append(line)
    return steps


def is_read_only(step: Step) -> bool:
    subcommand = shlex.split(step.command)[0 if step.is_stdin else 1]
    return subcommand in READ_COMMANDS or "| grep" in step.command


def matches_in_order(patterns: list[str], output: str) -> bool:
    remaining_lines = iter(output.splitlines())  # each search continues after the previous match
    return all(any(re.search(pattern, line) for line in remaining_lines) for pattern in patterns)


def readable_environ_files() -> Iterator[str]:
    """Yield the readable files of `ENVIRON_FILES`, which include those of the test's jobs.

    In a container, even root cannot read them all. The guide's search would then never print `none`.
    """
    for path in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):
            path.read_bytes()
            yield str(path)


class Runbook:
    """Causes the guide's incidents in a cluster, and follows its steps.

    Attributes:
        variables: the values of the guide's placeholders, such as `$RUN`.
        followed: the commands so far, as the guide prints them.
    """

    def __init__(self, cluster: Cluster, stdin_voter: StdinRunner | None = None) -> None:
        self.cluster = cluster
        self.stdin_voter = stdin_voter
        self.variables: dict[str, str] = {}
        self.followed: list[str] = []

    def follow(self, step: Step) -> None:
        """Run a step and check its output. A read is repeated until it matches, and a change runs only once."""
        self.followed.append(step.command)
        if "$REVISION" in step.command or "$ROWS" in step.command:
            self._read_revisions()
            step = step._replace(command=step.command.replace("$ROWS", self.variables["ROWS"]))  # it has several words
        patterns = [self._pattern(line) for line in step.expected]
        if is_read_only(step):
            wait_for(f"{step.command} to print {step.expected}", lambda: matches_in_order(patterns, self._run(step)))
        else:
            output = self._run(step)
            assert matches_in_order(patterns, output), (step, output)

    def _read_revisions(self) -> None:
        """Set `$ROWS` and `$REVISION` from `fencepost unknown`, as an operator would."""
        listed = json.loads(self.cluster.cli("unknown", "--json", "--config", "cluster/recovery.toml").stdout)
        rows = [row for row in listed if row["incarnation"] == self.variables["INCARNATION"]]
        options = [f"--row {row['run_id']}:{row['attempt']}:{row['row_revision']}" for row in rows]
        self.variables["ROWS"] = " ".join(options)
        revisions = [str(row["row_revision"]) for row in rows if row["run_id"] == self.variables["RUN"]]
        self.variables["REVISION"] = revisions[0] if revisions else ""

    def _pattern(self, line: str) -> str:
        """Return the regular expression for a line of output. Spacing may differ, and `…` matches any text."""
        words = [re.escape(word).replace("…", ".*") for word in Template(line).substitute(self.variables).split()]
        return r"\s+".join(words)

    def _run(self, step: Step) -> str:
        """Return a step's output. Commands that need an installed host are replaced with their effect."""
        command = step.command.replace("/etc/fencepost/", "cluster/")
        if step.is_stdin:
            return str(self.stdin_voter.ask(Template(command).substitute(self.variables))["text"])
        words = [Template(word).safe_substitute(self.variables) for word in shlex.split(command)]
        match words:
            case ["systemctl", "start", "fencepost-worker"]:
                self.cluster.start("worker")
                return ""
            case ["fencepost", "credential", "rotate", *_]:  # the guide's alternative for a file-based credential
                (self.cluster.dir / "data" / "worker1").mkdir(mode=0o700)
                self.cluster.start("worker")
                return ""
            case ["fencepost", "credential", "revoke", *_]:  # tests/deploy runs both as written
                return ""
            case ["fencepost", *rest]:
                return self._run_cli(rest)
            case _:
                return self._run_shell(command)

    def _run_shell(self, command: str) -> str:
        argv = ["bash", "-c", command.replace(ENVIRON_FILES, " ".join(readable_environ_files()))]
        env = {**os.environ, **self.variables}
        return subprocess.run(argv, capture_output=True, text=True, timeout=60, env=env, check=False).stdout

    def _run_cli(self, arguments: list[str]) -> str:
        """Run a command that must succeed, and take `$MARK`, `$FROM` and `$TO` from the commands that it offers."""
        done = self.cluster.cli(*arguments)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        if arguments[0] == "attest":
            assert "Quiesced" in done.stdout
        if offered := re.search(r"fencepost rerun \S+ --as-of (\S+)", done.stdout):
            self.variables["MARK"] = offered[1]
        if offered := re.search(r"fencepost backfill \S+ --from (\S+) --to (\S+) --include-skipped", done.stdout):
            self.variables["FROM"], self.variables["TO"] = offered.groups()
        return done.stdout

    def launch(self, *names: str) -> None:
        """Trigger each schedule, and wait until the worker has accepted the runs."""
        for name in names:
            done = self.cluster.cli("trigger", f"billing/{name}")
            assert done.returncode == 0, done.stderr
        self.await_accepted(len(names))

    def await_accepted(self, count: int) -> None:
        """Wait for `count` accepted runs, and make the first one the subject of the guide's placeholders."""
        rows = wait_for("the runs to be accepted", lambda: self._accepted(count))
        attempt = rows[0]["attempts"][-1]
        self.variables = {
            "RUN": rows[0]["run_id"],
            "WORKER": attempt["worker"],
            "INCARNATION": attempt["incarnation"],
            "LOST_HOST": attempt["host"],
            **dict.fromkeys(("FROM", "TO"), "2000-01-01T00:00:00Z"),  # until an attestation lists skipped occurrences
        }

    def _accepted(self, count: int) -> list[dict[str, object]] | None:
        rows = [row for row in self.cluster.runs() if row["attempts"] and row["attempts"][-1]["state"] == "Accepted"]
        return rows if len(rows) == count else None

    def cause_incident(self, title: str) -> None:
        """Cause the incident of a section, starting from the state that the previous section left."""
        match title:
            case "crash":
                self.cluster.start("worker")
                self.launch("close")
                self.kill_worker_and_keeper()
            case "stuck cancellation":
                release_jobs(self.cluster.folder)  # lets the rerun after the crash finish
                wait_for("the rerun to succeed", lambda: "Succeeded" in {run["state"] for run in self.cluster.runs()})
                self.block_new_jobs()
                self.launch("close", "report", "ledger")
                self.signal_worker(signal.SIGSTOP)
                assert self.cluster.cli("cancel", self.variables["RUN"]).returncode == 0
            case "lost host":
                self.cluster.kill("worker")  # it has hung since the cancellation, and still has two runs
                shutil.rmtree(self.cluster.dir / "data" / "worker1")
                release_jobs(self.cluster.folder)  # its commands exit too, as on a host without power
            case "no CLI":
                self.block_new_jobs()
                self.launch("close")
                self.signal_worker(signal.SIGSTOP)

    def block_new_jobs(self) -> None:
        """Undo `release_jobs`."""
        (self.cluster.folder / "let_go").unlink()

    def kill_worker_and_keeper(self) -> None:
        """Leave the command running with nothing to record its result. Its keeper is its parent process."""
        (attempt,) = json.loads(self.cluster.cli("show", self.variables["RUN"], "--json").stdout)["attempts"]
        pid = int(attempt["execution_id"].split("/")[1])
        command = host.read_process(pid)
        assert command is not None
        self.cluster.kill("worker")
        os.kill(command.parent, signal.SIGKILL)

    def signal_worker(self, number: signal.Signals) -> None:
        self.cluster.processes["worker"].send_signal(number)


def test_the_recovery_guide_works_as_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    cluster = Cluster(tmp_path)
    cluster.set_timing(**STABLE_OWNER, contact_s=5.0)
    stdin_voter = StdinRunner(cluster, "node1")
    try:
        cluster.start(*[name for name in cluster.voters if name != "node1"])
        wait_for("every voter to be ready", lambda: {cluster.is_ready(name) for name in cluster.voters} == {True})
        cluster.wait_for_owner()
        script = f"{RECORD_LAUNCH}; {WAIT_FOR_RELEASE}"
        cluster.apply("".join(SCHEDULE.format(name=name, script=script) for name in SCHEDULES))
        runbook = Runbook(cluster, stdin_voter)
        for title, steps in read_sections().items():
            runbook.cause_incident(title)
            for step in steps:
                runbook.follow(step)
        assert len(runbook.followed) >= 20
        assert KILL_JOB in runbook.followed

        # "An attested job is still running": the last worker was only suspended.
        runbook.signal_worker(signal.SIGCONT)
        runbook.follow(Step(KILL_JOB))
        runbook.follow(Step("fencepost show $RUN", ["state  Quiesced", "… the worker reported a failure"]))
        assert cluster.processes["worker"].poll() is None, "one attempt was attested, not its worker"
    finally:
        release_jobs(tmp_path)
        if "worker" in cluster.processes:
            runbook.signal_worker(signal.SIGCONT)
        cluster.stop()
        stdin_voter.close()


def test_every_occurrence_skipped_during_an_incident_runs_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cluster = Cluster(tmp_path).set_timing(**STABLE_OWNER)
    keys = "echo $FENCEPOST_SCHEDULED_FOR $FENCEPOST_IDEMPOTENCY_KEY >> keys.log"
    script = f"{keys}; {RECORD_LAUNCH}; if mkdir first; then {WAIT_FOR_RELEASE}; fi"  # only the first launch blocks
    try:
        cluster.start(*cluster.voters, "worker")
        cluster.wait_for_owner()
        cluster.apply(SCHEDULE.format(name="close", script=script).replace('every = "1h"', 'cron = "*/3 * * * * *"'))
        runbook = Runbook(cluster)
        runbook.await_accepted(1)
        wait_for("the job to start", (tmp_path / "first").exists)
        runbook.kill_worker_and_keeper()
        wait_for("three skips", lambda: any((row.get("count") or 0) >= 3 for row in cluster.runs()))
        for step in read_sections()["crash"]:
            runbook.follow(step)

        shown = json.loads(cluster.cli("show", runbook.variables["RUN"], "--json").stdout)
        killed, *skipped = timestamps_between(shown["scheduled_for"], runbook.variables["TO"], 3)
        assert len(skipped) >= 3
        assert cluster.cli("disable", "billing/close").returncode == 0
        wait_for("the queue to drain", lambda: {row["state"] for row in cluster.runs()} <= {"Succeeded", "Skipped"})
        backfill = runbook.followed[-1]
        runbook.follow(Step(backfill, ["no run was created"]))  # repeating it is harmless

        counts = Counter(at for at, _, _ in launches(tmp_path, "close").elements())
        assert counts.pop(killed) == 2, "the killed attempt, and the rerun that the runbook asks for"
        assert counts.keys() >= set(skipped)
        assert set(counts.values()) == {1}
        for at, key in map(str.split, (tmp_path / "keys.log").read_text().splitlines()):
            assert key == hashlib.sha256(f"{shown['schedule_id']}{at}".encode()).hexdigest()
    finally:
        release_jobs(tmp_path)
        cluster.stop()
