"""An application under the systemd unit of "Go to production", on a Debian host that also has a voter and a worker.

The functions other than `install_shop` take a `Host` or a `VirtualMachine`.
"""

import json
import re

from tests.support.debian_hosts import PYTHON_PREFIX
from tests.support.processes import wait_for
from tests.support.production import PAGE, WORKER, commands, example

UNIT = "shop-worker.service"
EFFECTS = "/srv/effects"
"""Each job appends its run ID to NAME.started, waits for the file NAME.release, and appends it to NAME.finished."""

LIBRARY = f"""
import os, time

def record(file_name, run_id):
    with open(f"{EFFECTS}/{{file_name}}", "a") as file:
        print(run_id, file=file, flush=True)
        os.fsync(file.fileno())

def work(run, name):
    record(f"{{name}}.started", run.id)
    while not os.path.exists(f"{EFFECTS}/{{name}}.release"):
        run.raise_if_cancelled()
        time.sleep(0.2)
    record(f"{{name}}.finished", run.id)
"""
JOBS = """
import fencepost
from only_in_the_venv import work

@fencepost.task("plain")
def plain(run):
    work(run, "plain")

@fencepost.task("isolated", isolation="process")
def isolated(run):
    work(run, "isolated")
"""
SCHEDULES = "".join(
    f'[[schedule]]\nnamespace = "shop"\nname = "{name}"\nmanual = true\non_unknown = "prove"\ncall.task = "{name}"\n'
    for name in ("plain", "isolated")
)
# The host reaches no package index, so its virtual environment gets copies of the package's libraries.
CREATE_APPLICATION = f"""
set -e
adduser --system --group --home /srv/shop shop
install -d -m 1777 {EFFECTS}
install -m 644 jobs.py /srv/shop
{PYTHON_PREFIX}/bin/python3 -m venv --without-pip /srv/shop/venv
cp -a /usr/lib/fencepost/lib /srv/shop/venv
install -m 644 only_in_the_venv.py /srv/shop/venv/lib/python3*/site-packages
sed s,/usr/lib/fencepost,/srv/shop/venv, /usr/bin/fencepost | install /dev/stdin /srv/shop/venv/bin/fencepost
"""


def install_shop(host, package):
    """Start a cluster of one voter from the package, and install the application's worker as the page says."""
    files = {UNIT: example(PAGE, UNIT), "jobs.py": JOBS, "only_in_the_venv.py": LIBRARY, "shop.toml": SCHEDULES}
    for name, text in files.items():
        host.put(name, text.encode())
    host.put(package.name, package.read_bytes())
    host.run(f"dpkg --install {package.name}")
    host.run("fencepost init /etc/fencepost --voters 1 --local-worker worker1 --start")
    host.run(CREATE_APPLICATION)
    wait_for("the schedules", lambda: host.run("fencepost apply -f shop.toml", check=False).returncode == 0)
    secret = host.run(commands(PAGE, "1. Issue the secrets")[0]).stdout.strip()
    for line in commands(PAGE, "Run the worker under systemd"):
        host.run(f"{WORKER}={secret}; {line}")


def wait_until(host, condition):
    """Wait until a shell command succeeds, by the host's own clock."""
    host.run(f"until {condition}; do ((SECONDS < 180)) || exit 1; sleep 1; done")


def trigger(host, name):
    """Trigger a schedule, and return the run ID."""
    return re.search(r"run_id: (\S+)", host.run(f"fencepost trigger shop/{name}").stdout)[1]


def start_job(host, name):
    """Trigger a schedule, wait until its job is running, and return the run ID."""
    host.run(f"rm -f {EFFECTS}/{name}.release")
    run_id = trigger(host, name)
    wait_until(host, f"grep -qs {run_id} {EFFECTS}/{name}.started")
    return run_id


def effects(host, pattern):
    """Return the lines of the matching files."""
    return host.run(f"cat {EFFECTS}/{pattern}").stdout.split()


def run_states(host):
    """Return the state of every run, by its ID."""
    runs = json.loads(host.run("fencepost runs --limit 1000 --json").stdout)
    return {run["run_id"]: run["state"] for run in runs if run["state"] != "Skipped"}
