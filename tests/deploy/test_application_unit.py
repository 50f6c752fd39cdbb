"""The systemd unit of "Go to production", as printed, on a host with systemd."""

import json

import pytest

from tests.support.debian_hosts import MISSING, running_host
from tests.support.processes import wait_for
from tests.support.shop_service import EFFECTS, UNIT, effects, install_shop, run_states, start_job, trigger, wait_until

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1800),  # includes downloading the base image
    pytest.mark.skipif(bool(MISSING), reason=f"for a host with systemd this machine lacks {MISSING}"),
]


@pytest.fixture(scope="module")
def host(package, tmp_path_factory):
    with running_host(tmp_path_factory.mktemp("host"), "host1") as host:
        install_shop(host, package)
        yield host


def check_succeeded_once(host, run):
    wait_for("the result", lambda: run_states(host)[run] not in {"Active", "Unknown"})
    assert run_states(host)[run] == "Succeeded"
    assert (effects(host, "*.started").count(run), effects(host, "*.finished").count(run)) == (1, 1)


def test_the_unit_is_valid_and_its_secret_is_private(host):
    assert host.run(f"systemd-analyze verify {UNIT}").stderr == ""
    assert host.stdout_of("stat --format '%U %a' /etc/shop-worker.env") == "root 600"


@pytest.mark.parametrize("action", ["restart", "kill --kill-whom main --signal KILL"])
def test_an_isolated_task_outlives_its_worker(host, action):
    run = start_job(host, "isolated")
    host.run(f"systemctl {action} {UNIT}")
    host.run(f"touch {EFFECTS}/isolated.release")
    check_succeeded_once(host, run)


HARMLESS = {
    "plain": 'call.task = "plain"',
    "isolated": 'call.task = "isolated"',
    "command": f"""command.argv = ["sh", "-c", '''cd {EFFECTS}; echo $FENCEPOST_RUN_ID >> command.started
        until [ -e command.release ]; do sleep 0.2; done; echo $FENCEPOST_RUN_ID >> command.finished''']""",
}


@pytest.mark.parametrize("name", HARMLESS)
def test_idempotent_work_is_retried_after_its_whole_unit_is_killed(host, name):
    schedule = f'[[schedule]]\nnamespace = "shop"\nname = "harmless-{name}"\nmanual = true\nidempotent = true\n'
    host.put(f"harmless-{name}.toml", (schedule + HARMLESS[name]).encode())
    host.run(f"fencepost apply -f harmless-{name}.toml && rm -f {EFFECTS}/{name}.release")
    run = trigger(host, f"harmless-{name}")
    wait_until(host, f"grep -qs {run} {EFFECTS}/{name}.started")
    # This host is a PID namespace. An unrelated process rules out a container proof, which a real host never has.
    host.run("systemd-run sleep 600")
    for signal in ("STOP", "KILL"):  # otherwise a keeper could record the kill as a result
        host.run(f"systemctl kill --signal {signal} {UNIT} fencepost-worker.service")
    wait_for("the retry", lambda: effects(host, "*.started").count(run) == 2)
    host.run(f"touch {EFFECTS}/{name}.release")
    wait_for("the result", lambda: run_states(host)[run] == "Succeeded")
    first, _ = json.loads(host.stdout_of(f"fencepost show {run} --json"))["attempts"]
    assert (first["state"], first["reason"]) == ("Quiesced", "process_exited")
    assert effects(host, "*.finished").count(run) == 1


def test_a_reboot_waits_for_tasks_and_keeps_the_ledger(host):
    runs = [start_job(host, "plain"), start_job(host, "isolated")]
    list_ledgers = "find /var/lib/shop-worker -name ledger.db"
    ledgers = host.stdout_of(list_ledgers)
    host.run(f"systemctl disable {UNIT}")  # the results must reach the voter before the boot
    with host.rebooting():
        wait_until(host, f"journalctl --boot --unit {UNIT} | grep host_shutdown")
        host.run(f"touch {EFFECTS}/{{plain,isolated}}.release", check=False)
    wait_until(host, "fencepost runs")
    for run in runs:
        check_succeeded_once(host, run)
    assert host.stdout_of(list_ledgers) == ledgers != ""
    assert "temporary_ledger" not in host.stdout_of(f"journalctl --unit {UNIT}")
    host.run(f"systemctl enable --now {UNIT}")
