"""Reboots, restarts and full disks on a host with systemd and the Debian package."""

import json
import re

import pytest

from tests.support.debian_hosts import MISSING, ROOT, running_host
from tests.support.processes import wait_for

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(bool(MISSING), reason=f"for a host with systemd this machine lacks {MISSING}"),
]

PAGE = (ROOT / "docs" / "operate" / "pause-and-drain.md").read_text()
WORKER_TOML = "/etc/fencepost-worker/worker.toml"
OVERRIDE_FILE = "/etc/systemd/system/fencepost-worker.service.d/override.conf"
WAIT = "echo $$ >> /var/tmp/NAME.started; until [ -e /var/tmp/enough ]; do sleep 0.1; done"
SCRIPTS = {"plain": WAIT, "graceful": f"trap 'exit 0' TERM; {WAIT}", "deaf": f"trap '' TERM; {WAIT}"}
SCHEDULES = "".join(
    f'[[schedule]]\nnamespace = "demo"\nname = "{name}"\nmanual = true\n'
    f'command.argv = ["sh", "-c", "{script.replace("NAME", name)}"]\n'
    for name, script in SCRIPTS.items()
)
TASK_SCHEDULE = '[[schedule]]\nnamespace = "demo"\nname = "task"\nmanual = true\ncall.task = "wait"\n'
SUDO_SCHEDULE = """
[[schedule]]
namespace = "demo"
name = "sudo"
manual = true
on_unknown = "prove"
command.argv = ["sudo", "-i", "-u", "app", "sh", "/var/tmp/sudo.sh"]

[[schedule]]
namespace = "demo"
name = "pause"
manual = true
command.argv = ["sleep", "3"]
"""
TASKS = """
import os, time
from fencepost import task

@task(name="wait", isolation="process")
def wait(run):
    open("/var/tmp/task.started", "a").write(f"{os.getpid()}\\n")
    while not (run.cancelled or os.path.exists("/var/tmp/enough")):
        time.sleep(0.1)
"""
# A short TimeoutStopSec shows that a shutdown extends it.
OVERRIDE = f"""[Service]
Environment=PYTHONPATH=/opt
ExecStart=
ExecStart=/usr/bin/fencepost worker --config {WORKER_TOML} --hand-over --own-cgroup --tasks jobs
TimeoutStopSec=4
"""
LIKE_AN_OLDER_WORKER = """/usr/bin/env -u NOTIFY_SOCKET sh -c 'sleep 3; exec "$$0" "$$@"'"""


@pytest.fixture(scope="module")
def installed(package, tmp_path_factory):
    with running_host(tmp_path_factory.mktemp("host"), "host1") as host:
        files = {"all.toml": SCHEDULES + TASK_SCHEDULE, "schedules.toml": SCHEDULES, "jobs.py": TASKS, "unit": OVERRIDE}
        for name, text in files.items():
            host.put(name, text.encode())
        host.put(package.name, package.read_bytes())
        host.run(f"apt-get install ./{package.name} && fencepost init /etc/fencepost --voters 1")
        host.run(
            "tar -C /etc/fencepost -c worker.toml credentials/worker1.token data/worker1 | tar -x -C /etc/fencepost-worker"
        )
        host.run(f"install -D -m 644 unit {OVERRIDE_FILE}")
        host.run(f"install -m 644 jobs.py /opt && cp {WORKER_TOML} worker.toml && systemctl daemon-reload")
        host.run("systemctl enable --now fencepost-runner@node1 fencepost-worker")
        until_ok(host, "fencepost apply -f all.toml")
        yield host


@pytest.fixture
def host(installed):
    installed.run("rm -f /var/tmp/*.started /var/tmp/enough")
    restart_worker(installed)
    return installed


def until_ok(host, command):
    wait_for(command, lambda: host.run(command, check=False).returncode == 0)


def restart_worker(host, settings=""):
    host.put("settings", settings.encode())
    host.run(f"cat worker.toml settings > {WORKER_TOML} && systemctl restart fencepost-worker")
    this_start = "_SYSTEMD_INVOCATION_ID=$(systemctl show --value --property InvocationID fencepost-worker)"
    until_ok(host, f"journalctl {this_start} | grep working")


def start(host, *names, cli="fencepost"):
    """Trigger the schedules and wait until their jobs run; return the run IDs."""
    runs = []
    for name in names:
        runs += re.findall(r"run_id: (\S+)", host.run(f"{cli} trigger demo/{name}").stdout)
        until_ok(host, f"test -s /var/tmp/{name}.started")
    return runs


def finished(host, run, cli="fencepost"):
    """Wait for a run's result; return its state, and its only attempt."""

    def result():
        shown = json.loads(host.stdout_of(f"{cli} show {run} --json") or "{}")
        return shown if shown.get("state") not in {None, "Active", "Unknown"} else None

    shown = wait_for(f"the result of {run}", result)
    (attempt,) = shown["attempts"]
    return shown["state"], attempt


def test_a_reboot_waits_for_new_and_adopted_jobs_and_reports_them(host):
    runs = start(host, "plain", "task")
    restart_worker(host)
    runs += start(host, "graceful")
    host.run("systemctl disable fencepost-worker")  # the results must reach the voter before the boot
    with host.rebooting():
        until_ok(host, "journalctl --boot --unit fencepost-worker | grep host_shutdown")
        assert host.stdout_of("systemctl is-active fencepost-runner@node1") == "active"
        host.run("touch /var/tmp/enough", check=False)
    assert [finished(host, run)[0] for run in runs] == ["Succeeded"] * 3
    assert host.stdout_of("cat /var/tmp/*.started | wc -l") == "3"
    host.run("systemctl enable fencepost-worker")


def test_jobs_that_outlast_the_limit_are_stopped_with_evidence(host):
    runs = start(host, "graceful")
    restart_worker(host, re.search(r"```toml\n(.*?)```", PAGE, re.DOTALL)[1].replace("20m", "2s"))
    runs += start(host, "plain", "deaf", "task")
    host.run("systemctl disable fencepost-worker")
    host.reboot()
    results = [finished(host, run) for run in runs]
    assert [state for state, _ in results] == ["Quiesced"] * 4
    assert [attempt["exit_code"] for _, attempt in results[1:3]] == [-15, -9]
    for _, attempt in results:
        assert "stopped by a shutdown of its host" in attempt["evidence"]
    host.run("systemctl enable fencepost-worker")


def test_a_reboot_straight_after_a_restart_waits_for_jobs(host):
    (run,) = start(host, "plain")
    host.run(f"sed -i /TimeoutStopSec/d {OVERRIDE_FILE} && systemctl daemon-reload")  # it must outlast the startup
    host.run("echo 'time.sleep(3)' >> /opt/jobs.py && systemctl restart fencepost-worker")  # a slow import
    with host.rebooting():
        until_ok(host, "journalctl --boot --unit fencepost-worker | grep host_shutdown")
        host.run(f"cp jobs.py /opt; cp unit {OVERRIDE_FILE}; touch /var/tmp/enough", check=False)
    assert finished(host, run)[0] == "Succeeded"


def test_the_unit_runs_a_worker_that_is_slow_to_handle_signals_and_never_reports_readiness(host):
    (run,) = start(host, "plain")
    host.put("older", OVERRIDE.replace("ExecStart=/usr", f"ExecStart={LIKE_AN_OLDER_WORKER} /usr").encode())
    host.run(f"sed /TimeoutStopSec/d older > {OVERRIDE_FILE} && systemctl daemon-reload")
    host.run("timeout 30 systemctl restart fencepost-worker")
    with host.rebooting():
        until_ok(host, "journalctl --boot --unit fencepost-worker | grep host_shutdown")
        host.run(f"cp unit {OVERRIDE_FILE}; touch /var/tmp/enough", check=False)
    assert finished(host, run)[0] == "Succeeded"


def test_a_job_that_left_the_cgroup_through_sudo_is_not_proved_stopped(host):
    host.put("sudo.toml", SUDO_SCHEDULE.encode())
    host.run(f"echo '{WAIT.replace('NAME', 'sudo')}' > /var/tmp/sudo.sh")
    host.run("useradd -m app; echo 'fencepost-worker ALL=(app) NOPASSWD: ALL' > /etc/sudoers.d/jobs")
    assert "set command.user instead" in host.stdout_of("fencepost apply -f sudo.toml 2>&1")
    (run,) = start(host, "sudo")
    assert "fencepost-worker" not in host.stdout_of("grep ^0: /proc/$(cat /var/tmp/sudo.started)/cgroup")
    host.run("systemctl kill --signal KILL fencepost-worker")
    until_ok(host, f"fencepost show {run} --json | grep 'the supervisor'")
    host.run("fencepost trigger demo/pause --wait")  # outlasts the worker's next check for a proof
    host.run("kill -0 $(cat /var/tmp/sudo.started)")
    assert json.loads(host.stdout_of(f"fencepost show {run} --json"))["state"] == "Unknown"
    host.run("touch /var/tmp/enough")
    until_ok(host, "! kill -0 $(cat /var/tmp/sudo.started)")
    # Without an attestation, no later drain would finish. The worker's report of the exit can outdate a listed one.
    printed = "fencepost unknown | grep -o 'fencepost attest .*' | sed 's/ NAME/ Rita/; s/ TEXT/ checked/g'"
    until_ok(host, f'attest=$({printed}) && test -n "$attest" && eval "$attest"')
    assert finished(host, run)[0] == "Quiesced"


def test_a_reboot_while_the_worker_is_stopped_gives_no_false_success(host):
    runs = start(host, "graceful", "plain", "task")
    host.run("systemctl stop fencepost-worker && kill -0 $(cat /var/tmp/*.started)")
    host.reboot()
    results = [finished(host, run) for run in runs]
    assert [state for state, _ in results] == ["Quiesced"] * 3
    for _, attempt in results:
        assert "as at a shutdown of its host" in attempt["evidence"]


def test_the_guide_drains_a_worker(host, request):
    drain, undrain = re.findall(r"(?m)^\$ (.*)", PAGE)
    request.addfinalizer(lambda: host.run(undrain))  # or later tests would wait for this worker forever
    (run,) = start(host, "plain")
    late = host.run(drain.replace("2h", "1s"), check=False)
    assert (late.returncode, f"demo/plain: run {run}" in late.stderr) == (1, True)
    host.run(
        f"set -o pipefail; {drain} 2>&1 | while read -r line; do [[ $line != *waiting* ]] || touch /var/tmp/enough; done"
    )
    assert json.loads(host.stdout_of(f"fencepost show {run} --json"))["state"] == "Succeeded"


def test_a_reboot_waits_for_the_jobs_of_a_per_user_service(host):
    host.run("useradd --create-home anna && cp schedules.toml /home/anna && systemctl enable --now fencepost-up@anna")
    anna = "sudo -i -u anna fencepost"
    until_ok(host, f"{anna} schedules | grep plain")
    (run,) = start(host, "plain", cli=anna)
    with host.rebooting():
        until_ok(host, "grep host_shutdown /home/anna/.fencepost/worker.log")
        host.run("touch /var/tmp/enough", check=False)
    assert finished(host, run, anna)[0] == "Succeeded"
    host.run("systemctl disable --now fencepost-up@anna")


@pytest.mark.parametrize("unit", ["fencepost-runner@node1", "fencepost-worker"])
def test_a_service_outlasts_a_full_disk(host, unit):
    state = f"/var/lib/{'fencepost-worker' if 'worker' in unit else 'fencepost'}"
    host.run(f"systemctl stop {unit} && cp -a {state} aside && mount -t tmpfs -o size=200m none {state}")
    host.run(f"cp -a aside/. {state} && rm -r aside; cat /dev/zero > {state}/filler; systemctl start {unit}")
    until_ok(host, f"test $(journalctl --boot --unit {unit} | grep --count 'disk full: ') -gt 5")  # the default limit
    host.run(f"rm {state}/filler && touch /var/tmp/enough")
    until_ok(host, "fencepost trigger demo/plain --wait")
