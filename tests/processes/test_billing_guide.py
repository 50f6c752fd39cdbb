"""The code and commands of examples/billing/README.md, and the unit tests of its project."""

import json
import re
import signal
import socket
from contextlib import nullcontext

import pytest

from tests.support.billing import EXAMPLE, GUIDE, Project, guide_command, running_postgres
from tests.support.processes import HANG_S, free_base_port, wait_for

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes, pytest.mark.timeout(600)]


def test_the_guide_quotes_the_project():
    excerpts = re.findall(r"(?s)```python\n# (\S+)\n(.*?)```", GUIDE)
    assert len(excerpts) == GUIDE.count("```python") > 0
    for name, code in excerpts:
        assert code in (EXAMPLE / name).read_text()


@pytest.mark.parametrize("server", [nullcontext, running_postgres], ids=["sqlite", "postgresql"])
def test_the_projects_own_tests_pass(tmp_path, server):
    """They advance virtual time past retention."""
    with server() as database:
        project = Project(tmp_path, database)
        project.run("python manage.py makemigrations --check")
        assert re.search(r"Found [1-9]\d* test", project.run("python -W error manage.py test --failfast", 5 * HANG_S))


def test_the_walkthrough(tmp_path):
    project, port, log = Project(tmp_path), free_base_port(2) + 1, tmp_path / "demo.log"
    project.move_nightly_run()

    def run(words):
        line = guide_command(words).replace(":8000", f":{port}").replace(":8001", f":{port + 1}")
        return project.run(line)

    def statement():
        return sorted((each["kind"], each["customer"]) for each in map(json.loads, run("/statement").splitlines()))

    demo = project.start(f"{guide_command('manage.py demo')} --port {port}", log)
    try:
        wait_for("the schedules", lambda: "billing/nightly" in log.read_text(), 2 * HANG_S)
        project.env["FENCEPOST_CONFIG"] = project.run(f"{guide_command('export')}; printf $FENCEPOST_CONFIG")
        run("trigger")
        first = wait_for("a charge", lambda: run("/statement"))
        project.env["DAY"] = re.search(r"charge-([\d-]+)", first)[1]  # midnight may have passed since the trigger

        printed = re.search(r"not_charged \$DAY\n([^`]*)", GUIDE)[1]
        wait_for("the printed list", lambda: run("not_charged") == printed)
        wait_for("three doubts", lambda: set(re.findall(r"customer-(\d+)", run("--outstanding"))) == {"6", "8", "11"})
        assert guide_command("confirm_unpaid").replace("$DAY", project.env["DAY"]) in run("fencepost show")
        assert statement() == [("charge", customer) for customer in range(1, 8)]
        assert (project.folder / re.search(r"--config (\S+)", guide_command("attest"))[1]).exists()

        project.env["MARK"] = re.search(r"--as-of\s+(\w+)", run("job show"))[1]
        for step in ("resolve", "rerun billing/", "confirm_unpaid", "/refunds/"):
            run(step)
        declined = "customer-9 declined\ncustomer-10 declined\n"
        wait_for("the sweep", lambda: run("not_charged") == declined, 2 * HANG_S)
        wait_for("the refund", lambda: "Succeeded" in project.run("fencepost jobs --prefix customer-1/refund"))
        assert json.loads(run("/days/")) == {"poll": "/reports/1"}
        report = wait_for("the report", lambda: json.loads(run("/reports/1"))["result"])
        assert report == {"cents": {"charge": 900, "refund": 100}, "not_charged": [9, 10]}
        assert statement() == [*(("charge", customer) for customer in range(1, 9)), ("charge", 11), ("refund", 1)]
    finally:
        demo.send_signal(signal.SIGTERM)
        demo.wait(HANG_S)
    assert demo.returncode == 0, log.read_text()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))
