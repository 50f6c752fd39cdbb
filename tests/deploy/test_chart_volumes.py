"""The chart's `volumes.py`, run on temporary directories."""

import os
import re
import runpy
import subprocess
import sys
import tomllib
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.processes import HANG_S, ROOT, wait_for

SCRIPT = ROOT / "deploy/helm/fencepost/files/volumes.py"


@pytest.mark.parametrize(
    ("extra", "timing"),
    [
        ("", {}),
        ("timing.flush_s = 1", {"flush_s": 1}),
        ("[timing]  # tuned\nflush_s = 1", {"flush_s": 1}),
        ("timing = { flush_s = 1 }", {"flush_s": 1}),
        ("timing = {}", {}),
        ("[timing]\ntermination_grace_s = 7", {"termination_grace_s": 7}),
    ],
)
def test_a_workers_configuration_combines_the_grace_period_with_extra_settings(extra, timing):
    worker_config = runpy.run_path(str(SCRIPT))["worker_config"]
    first, second = (tomllib.loads(worker_config(f'name = "w"\n{extra}\n[kubernetes]\n', n, 40)) for n in "12")
    assert first == {"name": "w", "timing": {"termination_grace_s": 40} | timing, "kubernetes": {}}
    assert second == first | {"copies": True}


@pytest.mark.processes
def test_setup_outlives_a_load_that_has_yet_to_report(tmp_path):
    source = SCRIPT.read_text().replace('Path("/', 'Path("')
    for name in ("mnt/chart", "mnt/credentials", "etc/fencepost", "var/lib/fencepost", "node1"):
        (tmp_path / name).mkdir(parents=True)
    for name in ("node1", "operator", "recovery"):
        (tmp_path / f"mnt/chart/{name}.toml").write_text("[voters]")
    for name in ("raft.db", "raft.mark"):
        (tmp_path / "node1" / name).touch()
    subprocess.run(["tar", "-cf", "node1.tar", "node1"], cwd=tmp_path, check=True)
    reader, writer = os.pipe2(os.O_NONBLOCK)
    os.write(writer, bytes(1 << 21))  # `load` blocks when it reports to this full pipe
    for end in (reader, writer):
        os.set_blocking(end, True)

    with os.fdopen(reader, "rb") as report, (tmp_path / "node1.tar").open("rb") as archive, ExitStack() as cleanup:

        def start(command, **streams):
            argv, env = [sys.executable, "-c", source, command], {"POD_NAME": "voter-1"}
            process = cleanup.enter_context(subprocess.Popen(argv, cwd=tmp_path, env=env, **streams))
            cleanup.callback(process.kill)
            return process

        setup, load = start("voter"), start("load", stdin=archive, stdout=writer)
        os.close(writer)
        blocked = re.compile(rf"-> FLOCK +ADVISORY +WRITE +{setup.pid} ")
        wait_for("setup to block", lambda: setup.poll() is not None or blocked.search(Path("/proc/locks").read_text()))
        assert setup.poll() is None
        assert b"loaded node1" in report.read()
        assert (load.wait(HANG_S), setup.wait(HANG_S)) == (0, 0)
