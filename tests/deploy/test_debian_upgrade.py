"""The package of 0.12.0, which runs on Debian's Python, is upgraded in place and rolled back while jobs run."""

import json
import os
import shutil
import subprocess
from collections import Counter

import pytest

from tests.support.debian_hosts import MISSING, ROOT, running_host
from tests.support.processes import wait_for
from tests.support.releases import CLUSTER_VERSIONS, COMMITS, export_source

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1800),  # includes building both packages
    pytest.mark.skipif(bool(MISSING), reason=f"for a host with systemd this machine lacks {MISSING}"),
]

RELEASE = "0.12.0"
UNITS = "fencepost-runner@node1 fencepost-worker"
SCHEDULES = """
[[schedule]]
namespace = "demo"
name = "tick"
cron = "* * * * * *"
timezone = "Europe/Berlin"
command.argv = ["sh", "-c", "echo $FENCEPOST_SCHEDULED_FOR >> /var/tmp/ticks"]

[[schedule]]
namespace = "demo"
name = "long"
manual = true
command.argv = ["sh", "-c", "echo $$ >> /var/tmp/long; until [ -e /var/tmp/enough ]; do sleep 0.1; done"]
"""


@pytest.fixture
def old_package(tmp_path):
    """Return the release's package, which its own Makefile builds once with this environment's tools."""
    kept = ROOT / "build" / f"fencepost-{COMMITS[RELEASE]}.deb"
    if not kept.exists():
        export_source(COMMITS[RELEASE], source := tmp_path / "source")
        (source / ".venv").symlink_to(ROOT / ".venv")
        env = {**os.environ, "DPKG_DEB_COMPRESSOR_LEVEL": "0"}  # the fastest xz preset
        subprocess.run(["make", "--old-file=.venv/.ready", "deb"], cwd=source, env=env, check=True)
        shutil.move(*source.glob("dist/*.deb"), kept)
    return kept


def interpreters(host):
    """Return the program of each service's main process."""
    pids = host.stdout_of(f"systemctl show -P MainPID {UNITS}").split()
    return [host.stdout_of(f"readlink /proc/{pid}/exe") for pid in pids]


def states(host, schedule):
    runs = json.loads(host.stdout_of(f"fencepost runs --schedule demo/{schedule} --limit 1000 --json") or "[]")
    return Counter(run["state"] for run in runs)


def await_more_ticks(host):
    before = states(host, "tick")["Succeeded"]
    wait_for("more ticks", lambda: states(host, "tick")["Succeeded"] >= before + 3)


def replace_package(host, name, interpreter):
    """Install a package in dpkg's two steps, between which a larger upgrade can take minutes."""
    finished = states(host, "long")["Succeeded"]
    host.run("rm -f /var/tmp/long /var/tmp/enough && fencepost trigger demo/long")
    wait_for("the long job", lambda: host.stdout_of("cat /var/tmp/long"))
    host.run(f"dpkg --unpack {name}")
    assert not [each for each in interpreters(host) if "python" in each and each != interpreter]
    host.run("dpkg --configure fencepost")
    wait_for("both services", lambda: interpreters(host) == [interpreter] * 2)
    host.run("kill -0 $(cat /var/tmp/long) && touch /var/tmp/enough")
    wait_for("the long job's result", lambda: states(host, "long") == {"Succeeded": finished + 1})
    assert host.stdout_of("wc -l < /var/tmp/long") == "1"
    await_more_ticks(host)


def test_jobs_survive_an_upgrade_to_the_bundled_python_and_a_rollback(old_package, package, tmp_path):
    with running_host(tmp_path / "host", "upgraded") as host:
        host.put("old.deb", old_package.read_bytes())
        host.put("new.deb", package.read_bytes())
        host.put("schedules.toml", SCHEDULES.encode())
        host.run("apt-get install ./old.deb")
        host.run("fencepost init /etc/fencepost --voters 1 --local-worker worker1 --start")
        host.run("systemctl disable fencepost-worker")  # a service that was started by hand must return too
        host.run(f"echo FENCEPOST_HOLD_CLUSTER_VERSION={CLUSTER_VERSIONS[RELEASE]} > /etc/default/fencepost")
        wait_for("the voter", lambda: host.run("fencepost apply -f schedules.toml", check=False).returncode == 0)
        await_more_ticks(host)
        assert interpreters(host) == ["/usr/bin/python3.11"] * 2

        replace_package(host, "new.deb", "/usr/lib/fencepost/python/bin/python3.15")
        assert host.stdout_of("ls /usr/lib/fencepost/lib") == "python3.15"
        replace_package(host, "old.deb", "/usr/bin/python3.11")
        host.run("test ! -e /usr/lib/fencepost/python")

        assert not {"Failed", "Unknown", "Interrupted"} & {*states(host, "tick")}
        assert host.stdout_of("sort /var/tmp/ticks | uniq --repeated") == ""
        assert "Traceback" not in host.run("journalctl --unit 'fencepost-*'").stdout
