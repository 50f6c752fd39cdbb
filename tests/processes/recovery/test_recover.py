"""`fencepost recover` on a real terminal and cluster. Each incident ends with a clean status, and every effect once."""

import json
import os
import re
import signal
import subprocess
import threading
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import fencepost
from fencepost.config.client_file import load_client
from tests.support.processes import STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.pseudo_terminal import Terminal
from tests.support.side_effects import WAIT_FOR_RELEASE, command_schedule, live_pids, release_jobs

pytestmark = pytest.mark.processes

TASKS = """
import os
import time

from fencepost import Run, task


def record(effect):
    with open("effects", "a") as file:
        file.write(f"{effect}\\n")


@task("pay", idempotent=False, required=True)
def pay(run: Run, to: str, early: bool) -> None:
    if early:
        record(to)
    while not os.path.exists("let_go"):
        time.sleep(0.1)
    if not early:
        record(to)


@task("mail", idempotent=False)
async def mail(run: Run, to: str) -> None:
    if to == "nobody":
        raise LookupError("550 no such user")
    if not os.path.exists("let_go"):
        raise ConnectionError(f"451 cannot deliver to {to} now")
    record(to)
"""
EXPORT = command_schedule(
    "export",
    f"echo exporting; echo $PPID $$ > pids; {WAIT_FOR_RELEASE}; echo export >> effects",
    every="365d",
    more="required = true",
)


@contextmanager
def shop(folder, voters=1):
    timing = STABLE_OWNER if voters == 1 else {}
    made = Cluster(folder, voters=voters).set_timing(**timing, contact_s=5.0, poll_s=1.0)
    (folder / "shop_tasks.py").write_text(TASKS)
    with running_cluster(folder, workers=0, made=made) as cluster:
        try:
            start_worker(cluster)
            yield cluster
        finally:
            release_jobs(folder)


def start_worker(cluster):
    cluster.start("worker", options=("--tasks", "shop_tasks"))
    wait_for("the worker", lambda: any(each["last_contact_s"] < 3 for each in cluster.json("status")["workers"] or ()))


def submit(cluster, task, *recipients, **args):
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        for to in recipients:
            client.submit(
                task, namespace="shop", id=to, args={"to": to, **args}, idempotent=False, required=task == "pay"
            )


def wait_for_attempts(cluster, state, count):
    def states():
        return [run["attempts"][-1]["state"] for run in cluster.runs() if run["attempts"]]

    wait_for(f"{count} attempts to be {state}", lambda: states().count(state) == count)


def start_export(cluster):
    cluster.apply(EXPORT)
    cluster.cli("trigger", "test/export")
    wait_for("the export", lambda: live_pids(cluster.folder / "pids"))


def kill_export(cluster):
    for pid in live_pids(cluster.folder / "pids"):
        with suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)


def recover(cluster, *words, config="operator.toml"):
    return Terminal("recover", *words, config=cluster.dir / config)


def attest(person):
    person.type("y\n")
    if person.expect("Your name: ", "did you see? ") == "Your name: ":
        person.type("Ada\n")
        person.expect("did you see? ")
    person.type("no process is left\n")
    person.answer("Type yes", "yes")


def decide(person, letter):
    person.answer("done? [", letter)
    person.expect("How do you know", "Why is it")
    person.type("checked the effects file\n")


def assert_recovered(cluster, *effects):
    def problems():
        return [each for each in cluster.json("status")["conditions"] if each["severity"] != "info"]

    wait_for("all work to finish", lambda: not {"Pending", "Active"} & {run["state"] for run in cluster.runs()})
    wait_for("a clean status", lambda: not problems())
    path = cluster.folder / "effects"
    assert sorted(path.read_text().split() if path.exists() else ()) == sorted(effects)


def test_a_killed_task_despite_early_input_and_ctrl_c(tmp_path):
    with shop(tmp_path) as cluster:
        submit(cluster, "pay", "ann", early=True)
        wait_for_attempts(cluster, "Accepted", 1)
        wait_for("the payment", (tmp_path / "effects").exists)
        cluster.kill("worker")
        release_jobs(tmp_path)
        start_worker(cluster)
        wait_for("its report", lambda: "cannot_tell" in json.dumps(cluster.json("unknown")))
        with recover(cluster) as person:
            person.type("y\nMallory\nunread\nyes\nr\nunread\n")
            person.answer("stopped? [", "y\nMallory\nunread\nyes")
            person.answer("Your name: ", "")
            assert person.finish() == 1
        assert len(cluster.json("unknown")) == 1
        with recover(cluster) as person:
            person.expect("Known: the worker process")
            person.expect("stopped? [")
            attest(person)
            assert str(cluster.dir / "recovery.toml") in person.screen
            person.answer("done? [", "r")
            person.expect("How do you know")
            person.type("wait\x03")
            assert person.finish() == 130
        with recover(cluster) as person:
            person.expect('"to": "ann"')
            decide(person, "d")
            assert person.finish() == 0
        assert_recovered(cluster, "ann")


def test_a_lost_host_with_mixed_work_and_a_failover(tmp_path):
    with shop(tmp_path, voters=3) as cluster:
        submit(cluster, "pay", "ann", early=True)
        submit(cluster, "pay", "bob", early=False)
        start_export(cluster)
        export = cluster.runs("--schedule", "test/export")[0]["run_id"]
        wait_for_attempts(cluster, "Accepted", 3)
        wait_for("the payment", (tmp_path / "effects").exists)
        cluster.kill("worker")
        wait_for_attempts(cluster, "Unknown", 3)
        with recover(cluster) as person:
            person.answer("gone? [", "n")
            person.expect("Has it stopped? [")
            search = re.search(r"LC_ALL=C grep.*", person.screen)[0]
            assert f"/proc/{live_pids(tmp_path / 'pids')[-1]}/" in subprocess.getoutput(search)
            kill_export(cluster)
            attest(person)
            person.expect("Have all 2 stopped? [")
            attest(person)
            person.expect("shop/job:ann stopped")
            person.answer("done? [", "d")
            person.expect("How do you know")
            cluster.kill(owner := cluster.wait_for_owner())
            wait_for("another owner", lambda: cluster.owner() not in {None, owner})
            release_jobs(tmp_path)
            cluster.start(owner)
            start_worker(cluster)
            wait_for(
                "its report", lambda: re.search('"cannot_tell"|"quiet"', cluster.cli("show", export, "--json").stdout)
            )
            person.type("the bank has it\n")
            while person.expect("done? [", "=== Summary") == "done? [":
                subject = re.findall(r"(?m)^(\S+) stopped without", person.screen)[-1]
                person.type("d\n" if subject == "shop/job:ann" else "r\n")
                person.answer("How do you know", "checked the effects file")
                if subject != "shop/job:ann":
                    person.answer("Type run", "run")
            assert person.finish() == 0
        assert "| exporting" in person.screen
        assert_recovered(cluster, "ann", "bob", "export")


def test_a_stuck_cancellation_with_one_person_for_each_role(tmp_path):
    with shop(tmp_path) as cluster:
        start_export(cluster)
        wait_for_attempts(cluster, "Accepted", 1)
        cluster.processes["worker"].send_signal(signal.SIGSTOP)
        cluster.cli("cancel", cluster.runs()[0]["run_id"])
        wait_for("the cancellation to be stuck", lambda: cluster.json("unknown"))
        cluster.kill("worker")
        kill_export(cluster)
        (cluster.dir / "recovery.toml").rename(cluster.dir / "rita.toml")
        with recover(cluster, "--recovery-config", str(cluster.dir / "operator.toml")) as person:
            assert person.finish() == 2
        with recover(cluster) as operator:
            operator.expect("fencepost recover --config DIR/recovery.toml")
            assert operator.finish() == 1
        with recover(cluster, config="rita.toml") as rita:
            rita.expect("stopped? [")
            attest(rita)
            rita.expect("stopped after a cancellation")
            decide(rita, "u")
            assert rita.finish() == 0
        release_jobs(tmp_path)
        start_worker(cluster)
        assert_recovered(cluster)


def test_two_people_answer_for_200_failed_mails_at_once(tmp_path):
    recipients = [f"user{n}" for n in range(200)]
    with shop(tmp_path) as cluster:
        submit(cluster, "mail", *recipients, "nobody")
        wait_for_attempts(cluster, "Failed", 201)
        release_jobs(tmp_path)
        with recover(cluster) as ada, recover(cluster, "shop") as bob:
            for person in (ada, bob):
                decide(person, "r")
                person.expect("Type 200")
            for person in (ada, bob):
                person.type("200\n")
            for person in (ada, bob):
                person.expect("550 no such user")
            for person, letter in ((ada, "u"), (bob, "r")):
                decide(person, letter)
                if letter == "r":
                    person.answer("Type run", "run")
                assert person.finish() == 0
            assert "already resolved as not needed" in " ".join(bob.screen.split())
        assert_recovered(cluster, *recipients)
        assert sum(len(run["attempts"]) for run in cluster.runs()) == 401


@contextmanager
def losing_first_reply(cluster, meanwhile):
    """Write `lossy.toml`, for a proxy that forwards the first change, calls `meanwhile`, and drops the reply."""
    (url,) = load_client(cluster.dir / "operator.toml").management_urls
    pending = [meanwhile]

    class Forward(BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            headers = {name: value for name, value in self.headers.items() if name != "Host"}
            with closing(HTTPConnection(url.removeprefix("http://"))) as voter:
                voter.request(self.command, self.path, body or None, headers)
                reply = voter.getresponse()
                content = reply.read()
            if self.command == "POST" and pending:
                pending.pop()()
                return
            self.send_response_only(reply.status)
            for header in reply.getheaders():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_POST = forward  # noqa: N815 - the names that the server calls

    with ThreadingHTTPServer(("127.0.0.1", 0), Forward) as proxy:
        text = (cluster.dir / "operator.toml").read_text()
        (cluster.dir / "lossy.toml").write_text(text.replace(url, f"http://127.0.0.1:{proxy.server_port}"))
        threading.Thread(target=proxy.serve_forever).start()
        try:
            yield
        finally:
            proxy.shutdown()
    assert not pending


def test_a_lost_reply_does_not_rerun_work_that_has_failed_again(tmp_path):
    def has_failed(times):
        (run,) = cluster.runs()
        return (run["state"], len(run["attempts"])) == ("Failed", times)

    with shop(tmp_path) as cluster:
        submit(cluster, "mail", "ann")
        wait_for("the failure", lambda: has_failed(1))
        with (
            losing_first_reply(cluster, lambda: wait_for("the rerun", lambda: has_failed(2))),
            recover(cluster, config="lossy.toml") as person,
        ):
            decide(person, "r")
            person.answer("Type run", "run")
            assert person.finish() == 1
        assert "Queued to run" in person.screen
        assert "names other voters" in " ".join(person.screen.split())
        assert has_failed(2)
