"""Follow docs/recovery.md on real voters, with a worker that crashes, hangs, is lost and returns."""

import hashlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from string import Template

import pytest

from fencepost.worker.engine import host
from tests.support.processes import ROOT, STABLE_OWNER, Cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, launches, release_jobs, timestamps_between
from tests.support.stdin import StdinRunner

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]

SCHEDULE = """
[[schedule]]
namespace = "billing"
name = "{name}"
every = "1h"
command = {{ argv = ["sh", "-c", '''{script}'''] }}
"""
END_OF_IT = 'kill $(grep -ls "FENCEPOST_RUN_ID=$RUN" /proc/[0-9]*/environ | cut -d/ -f3)'
PROCESSES = "/proc/[0-9]*/environ"
SCHEDULES = ("close", "report", "ledger")
READS = ("show", "unknown", "status", "runs")


def sections() -> Iterator[tuple[str, list[tuple[str, list[tuple[str, list[str]]]]]]]:
    """Yield each part of the page: its title, and its blocks with each command and what it promises to print."""
    page = (ROOT / "docs" / "recovery.md").read_text()
    for part in page.split("\n## ")[1:]:
        blocks = re.findall(r"^```(console|text)\n(.*?)^```", part, re.DOTALL | re.MULTILINE)
        yield part.splitlines()[0], [(kind, _steps(kind, text)) for kind, text in blocks]


def _steps(kind: str, text: str) -> list[tuple[str, list[str]]]:
    """Return each command of a block with what follows it: in a shell after "$ ", on standard input with a configuration."""
    steps: list[tuple[str, list[str]]] = []
    for line in text.splitlines():
        if line.startswith("$ ") or (kind == "text" and "--config" in line):
            steps.append((line.removeprefix("$ "), []))
        else:
            steps[-1][1].append(line)
    return steps


def readable() -> Iterator[str]:
    """Yield where the processes stand that a tester may look at: even root may not at all in a container, and the runs are theirs."""
    for path in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):
            path.read_bytes()
            yield str(path)


class Page:
    """Follows the page's commands in one cluster, as somebody would who reads it at night."""

    def __init__(self, cluster: Cluster, desk: StdinRunner) -> None:
        self.cluster, self.desk = cluster, desk
        self.known: dict[str, str] = {}
        self.followed: list[str] = []

    def follow(self, kind: str, command: str, promised: list[str]) -> None:
        """Carry out one command; what only looks is repeated until it shows what the page promises."""
        self.followed.append(command)
        if "$REVISION" in command or "$ROWS" in command:
            self._read_rows()
            command = command.replace("$ROWS", self.known["ROWS"])
        wanted = [re.compile(self._pattern(line)) for line in promised]
        is_look = shlex.split(command)[0 if kind == "text" else 1] in READS or "| grep" in command
        outputs: list[str] = []

        def done() -> bool:
            outputs.append(self._run_step(kind, command))
            lines = iter(outputs[-1].splitlines())
            return all(any(each.search(line) for line in lines) for each in wanted)

        if is_look:
            wait_for(f"{command} to print {promised}", done)
        else:
            assert done(), (command, promised, outputs)

    def _read_rows(self) -> None:
        """Take the revisions from what `unknown` lists, as a reader does."""
        listed = json.loads(self.cluster.cli("unknown", "--json", "--config", "cluster/recovery.toml").stdout)
        of_it = [row for row in listed if row["incarnation"] == self.known["INCARNATION"]]
        self.known["ROWS"] = " ".join(f"--row {row['run_id']}:{row['attempt']}:{row['row_revision']}" for row in of_it)
        revisions = [str(row["row_revision"]) for row in of_it if row["run_id"] == self.known["RUN"]]
        self.known["REVISION"] = revisions[0] if revisions else ""

    def _pattern(self, line: str) -> str:
        words = [re.escape(word).replace("…", ".*") for word in Template(line).substitute(self.known).split()]
        return r"\s+".join(words)

    def _run_step(self, kind: str, command: str) -> str:
        command = command.replace("/etc/fencepost/", "cluster/")
        if kind == "text":
            return str(self.desk.ask(Template(command).substitute(self.known))["text"])
        words = [Template(word).safe_substitute(self.known) for word in shlex.split(command)]
        match words:
            case ["systemctl", "start", "fencepost-worker"]:
                self.cluster.start("worker")
                return ""
            case ["fencepost", "credential", "rotate", *_]:  # the page's alternative for a file-based credential
                (self.cluster.dir / "data" / "worker1").mkdir(mode=0o700)
                self.cluster.start("worker")
                return ""
            case ["fencepost", "credential", "revoke", *_]:  # tests/deploy runs both as written
                return ""
            case ["fencepost", *rest]:
                done = self.cluster.cli(*rest)
            case _:
                done = subprocess.run(
                    ["bash", "-c", command.replace(PROCESSES, " ".join(readable()))],
                    capture_output=True,
                    text=True,
                    timeout=60,
                    env={**os.environ, **self.known},
                    check=False,
                )
                return done.stdout
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        if offered := re.search(r"fencepost backfill \S+ --from (\S+) --to (\S+) --include-skipped", done.stdout):
            self.known["FROM"], self.known["TO"] = offered.groups()
        return done.stdout

    def launch(self, *names: str) -> None:
        """Have a run of each schedule accepted by the worker."""
        for name in names:
            done = self.cluster.cli("trigger", f"billing/{name}")
            assert done.returncode == 0, done.stderr
        self.await_accepted(len(names))

    def await_accepted(self, count):
        rows = wait_for("the runs to be accepted", lambda: self._accepted(count))
        attempt = rows[0]["attempts"][-1]
        self.known = {
            "RUN": rows[0]["run_id"],
            "WORKER": attempt["worker"],
            "INCARNATION": attempt["incarnation"],
            "LOST_HOST": attempt["host"],
            **dict.fromkeys(("FROM", "TO"), "2000-01-01T00:00:00Z"),  # until an attestation lists skipped occurrences
        }

    def _accepted(self, count: int) -> list[dict[str, object]] | None:
        rows = [row for row in self.cluster.runs() if row["attempts"] and row["attempts"][-1]["state"] == "Accepted"]
        return rows if len(rows) == count else None

    def set_the_scene(self, title: str) -> None:
        match title:
            case "4. Resolve an Unknown run":
                self.cluster.start("worker")
                self.launch("close")
                self.kill_keeper()
            case "5. Resolve a stuck cancellation":
                release_jobs(self.cluster.folder)  # the occurrence that was run once more ends
                wait_for("the rerun to succeed", lambda: "Succeeded" in {run["state"] for run in self.cluster.runs()})
                (self.cluster.folder / "let_go").unlink()
                self.launch("close", "report", "ledger")
                self.signal("worker", signal.SIGSTOP)
                assert self.cluster.cli("cancel", self.known["RUN"]).returncode == 0
            case "6. Recover from a lost worker host":
                self.cluster.kill("worker")  # the one that hangs, with the two runs that nobody cancelled
                shutil.rmtree(self.cluster.dir / "data" / "worker1")
                release_jobs(self.cluster.folder)  # nothing of it is alive, as on a host without power
            case "8. If the CLI is unavailable":
                (self.cluster.folder / "let_go").unlink()
                self.launch("close")
                self.signal("worker", signal.SIGSTOP)

    def kill_keeper(self) -> None:
        """Kill the worker, and the process that keeps its command, which is the command's parent."""
        (attempt,) = json.loads(self.cluster.cli("show", self.known["RUN"], "--json").stdout)["attempts"]
        command = host.read_process(int(attempt["execution_id"].split("/")[1]))
        assert command is not None
        self.cluster.kill("worker")
        os.kill(command.parent, signal.SIGKILL)

    def signal(self, name: str, number: signal.Signals) -> None:
        self.cluster.processes[name].send_signal(number)


def test_the_recovery_guide_works_as_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    cluster = Cluster(tmp_path)
    cluster.set_timing(**STABLE_OWNER, contact_s=5.0)
    desk = StdinRunner(cluster, "node1")
    try:
        cluster.start(*[name for name in cluster.voters if name != "node1"])
        wait_for("every voter to be ready", lambda: {cluster.is_ready(name) for name in cluster.voters} == {True})
        cluster.wait_for_owner()
        script = f"{RECORD_LAUNCH}; {WAIT_FOR_RELEASE}"
        cluster.apply("".join(SCHEDULE.format(name=name, script=script) for name in SCHEDULES))
        page = Page(cluster, desk)
        for title, blocks in sections():
            page.set_the_scene(title)
            for kind, steps in blocks:
                for command, promised in steps:
                    page.follow(kind, command, promised)
        assert len(page.followed) >= 20
        assert END_OF_IT in page.followed

        # "If an attested job reappears": the worker of the last part only hung.
        page.signal("worker", signal.SIGCONT)
        page.follow("console", END_OF_IT, [])
        page.follow("console", "fencepost show $RUN", ["state  Quiesced", "… the worker reported a failure"])
        assert cluster.processes["worker"].poll() is None, "one attempt was attested, not its worker"
    finally:
        release_jobs(tmp_path)
        if "worker" in cluster.processes:
            page.signal("worker", signal.SIGCONT)
        cluster.stop()
        desk.close()


def test_every_occurrence_skipped_during_an_incident_runs_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cluster = Cluster(tmp_path).set_timing(**STABLE_OWNER)
    keys = "echo $FENCEPOST_SCHEDULED_FOR $FENCEPOST_IDEMPOTENCY_KEY >> keys.log"
    script = f"{keys}; {RECORD_LAUNCH}; if mkdir first; then {WAIT_FOR_RELEASE}; fi"
    try:
        cluster.start(*cluster.voters, "worker")
        cluster.wait_for_owner()
        cluster.apply(SCHEDULE.format(name="close", script=script).replace('every = "1h"', 'cron = "*/3 * * * * *"'))
        page = Page(cluster, None)
        page.await_accepted(1)
        wait_for("the job to start", (tmp_path / "first").exists)
        page.kill_keeper()
        wait_for("three skips", lambda: any((row.get("count") or 0) >= 3 for row in cluster.runs()))
        for kind, steps in dict(sections())["4. Resolve an Unknown run"]:
            for command, promised in steps:
                page.follow(kind, command, promised)

        shown = json.loads(cluster.cli("show", page.known["RUN"], "--json").stdout)
        killed, *skipped = timestamps_between(shown["scheduled_for"], page.known["TO"], 3)
        assert len(skipped) >= 3
        assert cluster.cli("disable", "billing/close").returncode == 0
        wait_for("the queue to drain", lambda: {row["state"] for row in cluster.runs()} <= {"Succeeded", "Skipped"})
        page.follow("console", page.followed[-1], ["no run was created"])
        counts = Counter(at for at, _, _ in launches(tmp_path, "close").elements())
        assert counts.pop(killed) == 2, "the killed attempt, and the rerun that the runbook asks for"
        assert counts.keys() >= set(skipped)
        assert set(counts.values()) == {1}
        for at, key in map(str.split, (tmp_path / "keys.log").read_text().splitlines()):
            assert key == hashlib.sha256(f"{shown['schedule_id']}{at}".encode()).hexdigest()
    finally:
        release_jobs(tmp_path)
        cluster.stop()
