"""The commands, units and helper of "Run an application on one server", as printed, under systemd and gunicorn."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event

import pytest

from tests.support.debian_hosts import MISSING, running_host
from tests.support.debian_site import Site
from tests.support.one_server import (
    PAGE,
    START_TEST_SERVERS,
    WITHOUT_PACKAGE,
    follow,
    prepare_django,
    request,
    start_held_order,
)
from tests.support.one_server_pip import PROJECTS, pack_downloads, prepare_project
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
WORKERS = "shop-worker shop-worker-2"
UP = "fencepost-up@fencepost"
"""Runs the voter, and the worker that sends pages, on a host without the package."""
ORDER_INTERVAL_S = 0.05


@pytest.fixture
def site(package, network, tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, package, network, stack)


@pytest.fixture(scope="module")
def downloads(tmp_path_factory):
    return pack_downloads(tmp_path_factory.mktemp("downloads"))


def take_mailed(host, states="Succeeded"):
    """Wait until every job is in one of these states, and return the orders mailed since the last call."""
    wait_for(f"only jobs that are {states}", lambda: request(host, "states") == states)
    mailed = sorted(map(int, effects(host, "mailed")))
    host.run(f"rm {EFFECTS}/mailed")
    return mailed


def check_setup(host, heading, units):
    follow(host, heading)
    assert "ops/alerts" in host.stdout_of("cat chat")
    host.run("fencepost backup verify /var/backups/fencepost/*.backup")
    for unit in (*units, *WORKERS.split(), "shop-backup.timer"):
        host.run(f"systemctl is-enabled {unit} && systemctl is-active {unit}")
    follow(host, "4. Deploy")


def check_helper(host):
    for order in ("1", "1", "2?id=receipt-2", "2?id=receipt-2", "3?rollback"):
        assert request(host, f"order/{order}") == "ok"
    assert take_mailed(host) == [1, 1, 2]
    wait_until(host, "journalctl -u 'shop-worker*' | grep -F 'the old release mailed 2.'")


def check_deployment(host):
    answers, stopping = {}, Event()

    def keep_ordering():
        while not stopping.wait(ORDER_INTERVAL_S):
            number = 1000 + len(answers)
            answers[number] = request(host, f"order/{number}")

    def await_more_orders():
        count = len(answers)
        wait_for("more orders", lambda: len(answers) >= count + 10)

    voter_pid = host.stdout_of(f"systemctl show -P MainPID {VOTER}")
    start_held_order(host, 10)
    host.run("""sed -i 's/"old"/"newer"/' /srv/shop/shop/mail.py""")
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        stack.callback(stopping.set)
        ordering = threads.submit(keep_ordering)
        await_more_orders()
        deployment = threads.submit(follow, host, "4. Deploy")
        wait_until(host, f"systemctl show -P SubState {WORKERS} | grep stop-sigterm")
        await_more_orders()
        wait_until(host, f"grep -qsx {1000 + len(answers)} {EFFECTS}/mailed")
        assert request(host, "state/held-10") == "Active"
        host.run(f"rm {EFFECTS}/hold-10")
        deployment.result()
        await_more_orders()
    ordering.result()
    assert set(answers.values()) == {"ok"}
    assert take_mailed(host) == [10, *answers]
    wait_until(host, f"journalctl -u 'shop-worker*' | grep -F 'the newer release mailed {max(answers)}.'")
    assert host.stdout_of(f"systemctl show -P MainPID {VOTER}") == voter_pid


def check_jobs_wait_for_a_deployment(host):
    """Send no requests while the web server restarts, because uvicorn can drop a connection that it has just accepted."""
    host.run(f"systemctl stop {WORKERS}")
    for order in ("1", "1", "2?id=receipt-2", "2?id=receipt-2"):
        assert request(host, f"order/{order}") == "ok"
    follow(host, "4. Deploy")
    assert take_mailed(host) == [1, 1, 2]


def check_outage(host, voter):
    host.run(f"systemctl kill --signal STOP {voter}")
    assert request(host, "order/20?id=receipt-20") == "OutcomeUnknown"
    host.run(f"systemctl kill --signal CONT {voter}")
    wait_for("the repeat", lambda: request(host, "order/20?id=receipt-20") == "ok")
    assert take_mailed(host) == [20]

    host.run(f"systemctl stop {voter}")
    assert request(host, "order/21") == "Unavailable"
    host.run(f"systemctl start {voter}")
    wait_for("the voter", lambda: request(host, "order/22?id=receipt-22") == "ok")
    assert take_mailed(host) == [22]


def check_kill(host):
    """With all sixteen slots busy, further jobs are accepted but cannot have started."""
    running, waiting = range(30, 46), range(70, 75)
    for number in running:
        start_held_order(host, number)
    for number in waiting:
        assert request(host, f"order/{number}") == "ok"
    host.run(f"systemctl kill --signal KILL {VOTER} {WORKERS} fencepost-worker")
    assert take_mailed(host, "Succeeded Unknown") == [*running, *waiting]
    assert request(host, "state/held-30") == "Unknown"
    wait_until(host, "grep -i unknown chat")


def check_reboot(host):
    """The services start by themselves, and still know the job that `check_outage` submitted."""
    host.reboot()
    host.run("systemctl start shop-backup")  # as the timer does at once if it missed a night
    host.run(START_TEST_SERVERS)
    wait_for("the voter", lambda: request(host, "order/22?id=receipt-22") == "ok")
    assert request(host, "order/60") == "ok"
    assert take_mailed(host) == [60]
    host.run("bash --login -c 'fencepost notify test ops/alerts --wait'")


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
    prepare_django(host, package)
    assert len(commands(PAGE, "3. Start the services")) <= 8
    check_setup(host, "3. Start the services", [VOTER, "fencepost-worker"])
    check_helper(host)
    check_deployment(host)
    check_outage(host, VOTER)
    check_reboot(host)
    check_kill(host)
    check_growth(site, host)


@pytest.mark.parametrize("framework", PROJECTS)
def test_an_application_is_set_up_deployed_and_rebooted_without_the_package(framework, downloads, tmp_path):
    with running_host(tmp_path, framework) as host:
        prepare_project(host, framework, downloads)
        check_setup(host, WITHOUT_PACKAGE, [UP])
        check_jobs_wait_for_a_deployment(host)
        check_outage(host, UP)
        check_reboot(host)
