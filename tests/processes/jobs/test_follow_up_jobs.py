"""Under `dev` and `up`, a task submits follow-up jobs without setup, and commands gain no credential."""

import pytest

import fencepost
from tests.support.one_machine import dev
from tests.support.processes import wait_for

pytestmark = pytest.mark.processes

JOBS = """
import asyncio, os, fencepost

@fencepost.task("child")
def child(): ...

def submit(client, suffix=""):
    return client.submit("child", namespace="shop", id=f"{fencepost.current_run().task}-child{suffix}")

@fencepost.task("plain")
def plain():
    assert "FENCEPOST_CONFIG" not in os.environ  # `load_dotenv` would not replace it
    submit(fencepost.Client.from_env())

@fencepost.task("isolated", isolation="process")
def isolated():
    submit(fencepost.Client.from_env())

@fencepost.task("gather")
async def gather():
    async with fencepost.AsyncClient.from_env() as client:
        calls = (client.submit("child", namespace="later", id=str(n), delay="1d") for n in range(300))
        await asyncio.gather(*calls, submit(client))
"""
COMMAND = """
[[schedule]]
namespace = "shop"
name = "command"
manual = true
command.argv = ["sh", "-c", "! env | grep operator.toml"]
"""


@pytest.mark.parametrize("command", ["dev", "up"])
def test_every_kind_of_task_submits_to_the_cluster_that_runs_it(tmp_path, command):
    (tmp_path / "schedules.toml").write_text(COMMAND)
    (tmp_path / "jobs.py").write_text(JOBS)
    with dev(tmp_path, "--tasks", "jobs", command=command) as (_, output):
        wait_for("the console's address", lambda: "console: " in output.read_text())
        with fencepost.Client.from_config(tmp_path / ".fencepost/operator.toml") as client:
            for task in ("plain", "isolated", "gather"):
                assert client.submit(task, namespace="shop", id=task).wait(60).state == "Succeeded"
                assert client.job(f"{task}-child", namespace="shop").wait(60).state == "Succeeded"
            assert len(list(client.jobs(namespace="later"))) == 300
            assert client.wait(client.trigger("shop/command").run_id, 60).state == "Succeeded"
