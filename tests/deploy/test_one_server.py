"""The commands, units and helper of "Run an application on one server", as printed, under systemd and gunicorn."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest

from tests.support.debian_hosts import MISSING
from tests.support.debian_site import Site
from tests.support.one_server import PAGE, follow, prepare_files, request, start_held_order
from tests.support.processes import wait_for
from tests.support.production import commands
from tests.support.shop_service import EFFECTS, effects, wait_until

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1800),  # includes downloading the base image
    pytest.mark.skipif(bool(MISSING), reason=f"for hosts with systemd this machine lacks {MISSING}"),
]

VOTER = "fencepost-runner@node1"
ORDER_INTERVAL_S = 0.05


@pytest.fixture
def site(package, network, tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, package, network, stack)


def take_mailed(host, states="Succeeded"):
    """Wait until every job is in one of these states, and return the orders mailed since the last call."""
    wait_for(f"only jobs that are {states}", lambda: request(host, "states") == states)
    mailed = sorted(map(int, effects(host, "mailed")))
    host.run(f"rm {EFFECTS}/mailed")
    return mailed


def check_setup(host):
    assert len(commands(PAGE, "3. Start the services")) <= 8
    follow(host, "3. Start the services")
    assert "ops/alerts" in host.stdout_of("cat chat")
    host.run("fencepost backup verify /var/backups/fencepost/*.backup")
    for unit in (VOTER, "fencepost-worker", "shop-worker", "shop-backup.timer"):
        host.run(f"systemctl is-enabled {unit} && systemctl is-active {unit}")
    follow(host, "4. Deploy")


def check_helper(host):
    for order in ("1", "1", "2?id=receipt-2", "2?id=receipt-2", "3?rollback"):
        assert request(host, f"order/{order}") == "ok"
    assert take_mailed(host) == [1, 1, 2]
    wait_until(host, "journalctl -u shop-worker | grep -F 'the old release mailed 2.'")


def check_deployment(host):
    answers, stopping = {}, Event()

    def keep_ordering():
        while not stopping.wait(ORDER_INTERVAL_S):
            number = 1000 + len(answers)
            answers[number] = request(host, f"order/{number}")

    def await_more_orders():
        count = len(answers)
        wait_for("more orders", lambda: len(answers) >= count + 10)

    voter = host.stdout_of(f"systemctl show -P MainPID {VOTER}")
    start_held_order(host, 10)
    host.run("""sed -i 's/"old"/"newer"/' /srv/shop/shop/mail.py""")
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        stack.callback(stopping.set)
        ordering = threads.submit(keep_ordering)
        await_more_orders()
        deployment = threads.submit(follow, host, "4. Deploy")
        wait_until(host, "systemctl show -P SubState shop-worker | grep stop-sigterm")
        await_more_orders()
        host.run(f"rm {EFFECTS}/hold-10")
        deployment.result()
        await_more_orders()
    ordering.result()
    assert set(answers.values()) == {"ok"}
    assert take_mailed(host) == [10, *answers]
    wait_until(host, f"journalctl -u shop-worker | grep -F 'the newer release mailed {max(answers)}.'")
    assert host.stdout_of(f"systemctl show -P MainPID {VOTER}") == voter


def check_outage(host):
    host.run(f"systemctl kill --signal STOP {VOTER}")
    assert request(host, "order/20?id=receipt-20") == "OutcomeUnknown"
    host.run(f"systemctl kill --signal CONT {VOTER}")
    wait_for("the repeat", lambda: request(host, "order/20?id=receipt-20") == "ok")
    assert take_mailed(host) == [20]

    host.run(f"systemctl stop {VOTER}")
    assert request(host, "order/21") == "Unavailable"
    host.run(f"systemctl start {VOTER}")
    wait_for("the voter", lambda: request(host, "order/22?id=receipt-22") == "ok")
    assert take_mailed(host) == [22]


def check_kill(host):
    """With all eight slots busy, further jobs are accepted but cannot have started."""
    running, waiting = range(30, 38), range(40, 45)
    for number in running:
        start_held_order(host, number)
    for number in waiting:
        assert request(host, f"order/{number}") == "ok"
    host.run(f"systemctl kill --signal KILL {VOTER} shop-worker fencepost-worker")
    assert take_mailed(host, "Succeeded Unknown") == [*running, *waiting]
    assert request(host, "state/held-30") == "Unknown"
    wait_until(host, "grep -i unknown chat")


def check_growth(site, host):
    for number in (2, 3):
        site.install(number)
    follow(host, "Grow to three voters")
    site.await_voters(1)
    for order in ("2?id=receipt-2", "50"):
        assert request(host, f"order/{order}") == "ok"
    assert take_mailed(host, "Succeeded Unknown") == [50]
    host.run("fencepost notify test ops/alerts --wait && systemctl start shop-backup")


def test_an_application_is_set_up_deployed_killed_and_grown(site, package):
    host = site.boot(1)
    prepare_files(host, package)
    check_setup(host)
    check_helper(host)
    check_deployment(host)
    check_outage(host)
    check_kill(host)
    check_growth(site, host)
