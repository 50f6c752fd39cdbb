"""Task tracebacks in the log of a real worker."""

import subprocess
import sys

import pytest

from tests.support.processes import ENVIRON, FENCEPOST, Cluster, wait_for

pytestmark = pytest.mark.processes

JOBS = r"""
import asyncio, fencepost

@fencepost.task("fail")
def fail(run):
    raise ValueError("bad\0row\033[2J")

async def main():
    async with fencepost.serving("cluster/worker.toml"):
        await asyncio.Event().wait()

if __name__ == "__main__":
    asyncio.run(main())
"""
STANDALONE = [*FENCEPOST, "worker", "--config", "cluster/worker.toml", "--tasks", "jobs"]


@pytest.mark.parametrize("command", [STANDALONE, [sys.executable, "jobs.py"]], ids=["standalone", "embedded"])
def test_control_characters_are_escaped(tmp_path, command):
    (tmp_path / "jobs.py").write_text(JOBS)
    cluster = Cluster(tmp_path, voters=1)
    log = cluster.log("worker")
    try:
        cluster.start("node1")
        with log.open("ab") as output:
            cluster.processes["worker"] = subprocess.Popen(command, cwd=tmp_path, env=ENVIRON, stderr=output)
        wait_for("the worker", lambda: (cluster.json("status") or {}).get("workers"))
        cluster.apply('[[schedule]]\nnamespace = "test"\nname = "fail"\nevery = "1s"\ncall.task = "fail"')
        wait_for("the traceback", lambda: "ValueError: bad" in log.read_text())
    finally:
        cluster.stop()
    assert r"ValueError: bad\x00row\x1b[2J" in log.read_text()
    assert not {"\0", "\033"} & set(log.read_text())
