"""A running instance reports for the killed ones on its volume. Effects are counted from a file."""

import re
import shlex
from contextlib import contextmanager

import pytest

from tests.processes.containers.harness import PROGRAMS, WORKER, running_site, schedule
from tests.processes.containers.test_matrix import PAUSE
from tests.support.attestations import fill_in
from tests.support.processes import events, wait_for
from tests.support.side_effects import release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

THREE_WORKERS = ["sh", "-c", '"$@" & "$@" & "$@" & wait', "sh", *WORKER]
JOBS = ("command", "isolated", "cooperative")


def wait_for_instances(site, count):
    wait_for("the instances", lambda: len(site.cluster.json("status")["workers"] or ()) == count)


@contextmanager
def three_replaced_by_one(site, policy):
    """Kill a container whose three instances run nine jobs, and start one instance under the same namespace number."""
    settings = f'"{policy}"\noverlap = "allow"\nmax_concurrent = 3'
    with site.container(THREE_WORKERS) as old:
        wait_for_instances(site, 3)
        site.cluster.apply("".join(map(schedule, JOBS)).replace('"prove"', settings))
        for job in JOBS * 3:
            assert site.cluster.call("trigger", f"test/{job}").returncode == 0
        wait_for("nine jobs", lambda: all(len(site.effects(job)) == 3 for job in JOBS))
        assert len({run["attempts"][0]["worker"] for run in site.cluster.runs()}) == 3
        number = old.namespace.stat().st_ino

    def restart():
        new = site.container(PAUSE)
        return new if new.namespace.stat().st_ino == number else new.kill()

    with wait_for("the same number", restart) as new, site.container(WORKER, new):
        wait_for("the other two ledgers", lambda: len(events(site.cluster, "worker", "ledger_released")) >= 2)
        yield
    assert [site.effects(job) for job in JOBS] == [["start"] * 3] * 3


def states(site):
    return [run["state"] for run in site.cluster.runs()]


@pytest.mark.exclusive  # another test's container could take the namespace's number
def test_one_instance_proves_the_stop_of_three(tmp_path):
    with running_site(tmp_path) as site, three_replaced_by_one(site, "prove"):
        assert states(site) == ["Quiesced"] * 9
        wait_for_instances(site, 1)


@pytest.mark.exclusive  # another test's container could take the namespace's number
def test_the_printed_commands_attest_all_runs_that_their_policy_holds(tmp_path):
    with running_site(tmp_path) as site, three_replaced_by_one(site, "hold"):
        assert states(site) == ["Unknown"] * 9
        for command in re.findall(r"fencepost (attest .*)", site.cluster.cli("unknown").stdout):
            # A new owner refuses it until every worker has had time to poll.
            words = shlex.split(fill_in(command))
            wait_for("the attestation", lambda words=words: site.cluster.cli(*words).returncode == 0)
        assert states(site) == ["Quiesced"] * 9


@pytest.mark.parametrize("program", ["pid-1", "embedded"])
def test_the_replacement_follows_the_jobs_of_a_predecessor_that_is_killed_later(tmp_path, program):
    with running_site(tmp_path) as site, site.container(PAUSE) as pod, site.container(WORKER, pod) as old:
        site.start_jobs(JOBS)
        with site.container(PROGRAMS[program], pod):
            wait_for_instances(site, 2)
            old.kill()
            wait_for("the report", lambda: "observer_lost" in site.run("cooperative")["attempts"][0]["evidence"])
            assert site.cluster.call("cancel", site.run("command")["run_id"]).returncode == 0
            site.wait_for_state("command", "Cancelled")
            assert site.run("cooperative")["state"] == "Unknown", "a process of the predecessor is left"
            release_jobs(tmp_path)
            site.wait_for_state("isolated", "Succeeded")
            site.wait_for_state("cooperative", "Quiesced")
        assert [site.effects(job) for job in JOBS] == [["start", "cleanup"], ["start", "done"], ["start"]]


def test_jobs_that_survive_in_another_container_are_not_proved_stopped_and_get_their_results(tmp_path):
    with running_site(tmp_path) as site, site.container(PAUSE) as pod, site.container(WORKER, pod) as old:
        site.start_jobs(JOBS)
        with site.container(WORKER):
            wait_for_instances(site, 2)
            old.kill()
            wait_for("the reports", lambda: events(site.cluster, "worker", "ledger_released"))
            assert states(site) == ["Unknown"] * 3
            listing = site.cluster.cli("unknown").stdout
            assert (listing.count("fencepost attest"), "has stopped without" in listing) == (3, False)
            release_jobs(tmp_path)
            for job in ("command", "isolated"):
                site.wait_for_state(job, "Succeeded")
            assert site.run("cooperative")["state"] == "Unknown"
        assert [site.effects(job) for job in JOBS] == [["start", "done"], ["start", "done"], ["start"]]
