"""The code and commands of docs/jobs/transactional-outbox.md, and the unit tests of its project."""

import json
import re
import signal
from contextlib import ExitStack

import pytest

from tests.support.billing import Project
from tests.support.processes import HANG_S, ROOT, free_base_port, wait_for

pytestmark = [pytest.mark.host, pytest.mark.timeout(600)]

EXAMPLE = ROOT / "examples/subscriptions"
GUIDE = (ROOT / "docs/jobs/transactional-outbox.md").read_text()


def copy_project(folder):
    project = Project(folder, example=EXAMPLE)
    del project.env["SSL_CERT_FILE"]  # httpx rejects the empty file that the other tests use
    return project


@pytest.mark.gate
def test_the_guide_quotes_the_project():
    excerpts = re.findall(r"(?s)```python\n# (\S+)\n(.*?)```", GUIDE)
    assert len(excerpts) == GUIDE.count("```python") > 0
    for name, code in excerpts:
        assert code in (EXAMPLE / name).read_text()


@pytest.mark.gate
def test_the_projects_own_tests_pass(tmp_path):
    project = copy_project(tmp_path)
    printed = project.run("PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 python -m pytest -q -W error", 5 * HANG_S)
    assert re.search(r"(?m)^[1-9]\d* passed in ", printed)


@pytest.mark.processes
def test_the_walkthrough(tmp_path):
    project, port, log = copy_project(tmp_path), free_base_port(2) + 1, tmp_path / "servers.log"
    project.env["PROVIDER_URL"] = f"http://127.0.0.1:{port + 1}"
    commands = GUIDE.replace("8000", str(port)).replace("8001", str(port + 1)).replace("uvicorn ", "python -m uvicorn ")
    create, provider, dev, web, subscribe, list_charges = re.findall(r"(?m)^\$ (.*)", commands)

    with ExitStack() as stack:

        def start(line, ready):
            process = project.start(f"env {line}", log)
            stack.callback(process.wait, HANG_S)
            stack.callback(process.send_signal, signal.SIGTERM)
            wait_for(ready, lambda: ready in log.read_text(), 2 * HANG_S)

        project.run(create)
        start(provider, f"127.0.0.1:{port + 1}")
        start(dev, "subscriptions/sweep")
        start(web, f"127.0.0.1:{port}")
        assert json.loads(project.run(subscribe))["state"] == "queued"
        (charge,) = wait_for("the charge", lambda: json.loads(project.run(list_charges)))
        assert charge["reference"] == "customer-7/period-1"
