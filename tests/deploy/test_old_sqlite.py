"""A host whose system SQLite is 3.34, as on RHEL 9: clear errors, and a recipe that works."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.one_machine import SCHEDULE
from tests.support.processes import ENVIRON, FENCEPOST, ROOT, free_base_port, wait_for
from tests.support.production import commands

pytestmark = [
    pytest.mark.host,
    pytest.mark.timeout(600),
    pytest.mark.skipif(shutil.which("micromamba") is None, reason="this host has no micromamba"),
]


@pytest.fixture(scope="module")
def old_library(tmp_path_factory):
    prefix = tmp_path_factory.mktemp("sqlite") / "env"
    install = ["micromamba", "create", "-y", "-p", prefix, "-c", "conda-forge", "--no-deps", "sqlite=3.34.0"]
    subprocess.run(install, check=True)
    return prefix / "lib" / "libsqlite3.so.0"


@pytest.fixture(scope="module")
def old_sqlite(old_library):
    """Return an environment in which this Python uses 3.34. Its own library supplies the symbols that 3.34 lacks."""
    own = {word for word in Path("/proc/self/maps").read_text().split() if "libsqlite3" in word}
    env = {"LD_PRELOAD": " ".join([str(old_library), *own])}
    probe = [sys.executable, "-c", "import sqlite3; print(sqlite3.sqlite_version)"]
    if subprocess.run(probe, env=env, capture_output=True, check=False).stdout != b"3.34.0\n":
        pytest.skip("this Python cannot load another SQLite")
    return env


@pytest.mark.parametrize(
    "command", ["init new", "runner --config c/node1.toml", "grow c", "doctor --config c", "dev s.toml"]
)
def test_commands_name_the_cause_and_create_nothing(old_sqlite, tmp_path, command):
    subprocess.run(
        [*FENCEPOST, "init", "c", "--voters", "1", f"--base-port={free_base_port(1)}"],
        cwd=tmp_path,
        env=ENVIRON,
        check=True,
    )
    (tmp_path / "s.toml").write_text(SCHEDULE.format(name="hello", code=0))
    before = set(tmp_path.rglob("*"))
    words = [*FENCEPOST, *command.split()]
    done = subprocess.run(words, cwd=tmp_path, env=ENVIRON | old_sqlite, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "SQLite 3.34.0, but voters need 3.37.0" in done.stdout + done.stderr
    assert set(tmp_path.rglob("*")) == before


@pytest.mark.processes
def test_the_install_guides_python_runs_a_job_after_an_update(old_library, tmp_path):
    headings = "Install Python 3.15 for an application", "Security updates for Python and OpenSSL"
    recipe = "\n".join(line for heading in headings for line in commands("start/install.md", heading))
    recipe = recipe.replace("/opt/", f"{tmp_path}/").replace("/srv/shop/", f"{tmp_path}/")
    env = {**os.environ, "LD_LIBRARY_PATH": str(old_library.parent), "PYTHONPATH": ""}
    ignore = shutil.ignore_patterns(".*", "build", "dist", "__pycache__")
    checkout = shutil.copytree(ROOT, tmp_path / "checkout", symlinks=True, ignore=ignore)
    subprocess.run(["sh", "-euc", recipe], cwd=checkout, env=env, check=True)
    (tmp_path / "s.toml").write_text(SCHEDULE.format(name="hello", code=0))
    log = tmp_path / "log"
    words = [tmp_path / "venv/bin/fencepost", "dev", "s.toml"]
    with log.open("wb") as out, subprocess.Popen(words, cwd=tmp_path, env=env, stdout=out) as process:
        try:
            wait_for("a successful run", lambda: "demo/hello Succeeded" in log.read_text())
        finally:
            process.terminate()
