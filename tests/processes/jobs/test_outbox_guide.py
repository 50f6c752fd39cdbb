"""The code and commands of examples/subscriptions/README.md, and the unit tests of its project."""

import json
import re
import signal
from contextlib import ExitStack

import pytest

from tests.support.billing import Project
from tests.support.processes import HANG_S, ROOT, free_base_port, wait_for

pytestmark = [pytest.mark.host, pytest.mark.timeout(600)]

EXAMPLE = ROOT / "examples/subscriptions"
GUIDE = (ROOT / "examples/subscriptions/README.md").read_text()
PAGING_TEST = """
import pytest

from fencepost.client import api


def list_paging_schedules(shop):
    client = shop.client
    status = shop.call(client._run, client._operations.retrier.read(api.status())).value
    return [each.name for each in status.troubled if not each.may_heal]  # notifications wait while it may heal


@pytest.mark.parametrize("has_keys", [False])
def test_an_open_row_of_a_cancelled_job_pages_after_ten_minutes(shop):
    shop.call(shop.client.load_schedules)
    shop.subscribe()
    shop.call(shop.client.cancel, shop.job().run_id)
    shop.advance("9m")
    assert list_paging_schedules(shop) == []
    shop.advance("2m")
    assert list_paging_schedules(shop) == ["subscriptions/sweep"]

    shop.call(shop.client.resolve, shop.job().run_id, "not_needed", because="a free month")
    shop.advance("1m")
    assert list_paging_schedules(shop) == []
"""
"""Runs with the project's tests. It is not one of them, because no public method returns the cluster's status."""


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
    (project.folder / "test_paging.py").write_text(PAGING_TEST)
    printed = project.run("PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 python -m pytest -q -W error", 5 * HANG_S)
    assert re.search(r"(?m)^[1-9]\d* passed in ", printed)


@pytest.mark.processes
def test_the_walkthrough(tmp_path):
    project, port, log = copy_project(tmp_path), free_base_port(2) + 1, tmp_path / "servers.log"
    project.env["PROVIDER_URL"] = f"http://127.0.0.1:{port + 1}"
    commands = GUIDE.replace("8000", str(port)).replace("8001", str(port + 1)).replace("uvicorn ", "python -m uvicorn ")
    create, provider, dev, web, subscribe, cancel, list_charges = re.findall(r"(?m)^\$ (.*)", commands)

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
        cancelled = wait_for("the second period", lambda: json.loads(project.run(cancel)).get("reference"))
        assert cancelled == "customer-7/period-2"
