"""Run the tutorial and the runbooks as printed, on fresh hosts with systemd, under a schedule that runs every second."""

import json
import re
import time
from contextlib import ExitStack
from itertools import pairwise

import pytest

from tests.support.debian_hosts import MISSING
from tests.support.debian_site import PATIENCE_S, Site, commands
from tests.support.processes import wait_for

pytestmark = [
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(1800),  # includes downloading the base image
    pytest.mark.skipif(bool(MISSING), reason=f"for hosts with systemd this machine lacks {MISSING}"),
]

REPLACE, RESTORE = "operate/hosts.md", "incidents/disaster-recovery.md"
UNFREEZE = "Apply the current definitions and unfreeze"
BILLING = b"""
[[schedule]]
namespace = "billing"
name = "close"
every = "365d"
command.argv = ["sh", "-c", "test ! -e /var/tmp/hang || { touch /var/tmp/hanging; sleep 3600; }"]
"""
EXPORT = b"""
[[schedule]]
namespace = "billing"
name = "export"
every = "365d"
command.argv = ["sh", "-c", "until test -e /var/tmp/backed-up; do sleep 1; done"]
"""


@pytest.fixture
def site(package, network, tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, package, network, stack)


def back_up(site):
    """Follow the backup guide on host 1 during an export, and wait for launches that the backup does not contain."""
    site.hosts[1].put("export.toml", EXPORT)
    site.follow(1, ["fencepost apply -f export.toml", "fencepost trigger billing/export"])
    site.follow(1, commands("operate/backup.md", "Take and verify a backup"))
    site.follow(1, commands("operate/backup.md", "Save the configuration"))
    for host in site.hosts.values():
        host.run("touch /var/tmp/backed-up")
    site.await_launches()


def attest_and_unfreeze(site, number):
    """Attest the runs that were unfinished in the backup, as a script does, and wait for new launches."""
    search, attest = commands(RESTORE, "Attest the restored runs")
    for host in site.hosts.values():
        wait_for(f"no job on {host.name}", lambda h=host: h.stdout_of(search) == "none", PATIENCE_S)
    preview = site.follow(number, [f"! {attest}"])
    assert "billing/export: 1" in preview
    site.follow(number, [f"{attest} {re.search(r'--as-of [a-z0-9-]+', preview)[0]}", *commands(RESTORE, UNFREEZE)])
    site.await_launches()


def test_the_tutorials_cluster_survives_a_lost_disk_a_restore_and_a_power_cut(site):
    assert re.search(r"(?m)^hello from host[123]$", site.follow_tutorial())
    assert [host.stdout_of("ls /etc/fencepost/data") for host in site.hosts.values()] == ["node1", "node2", "node3"]

    def disk_of_node3():
        return site.status(1)["voters"][2]["disk_id"]

    disks = {disk_of_node3()}
    for heading in ("Replace a voter's disk", "Add a host without an invitation"):
        site.follow(1, commands(REPLACE, heading))
        site.await_launches()
        disks.add(disk_of_node3())
    assert len(disks) == 3

    back_up(site)
    site.follow(1, commands(RESTORE, "Restore on the original hosts"))
    assert site.status(2)["generation"] == 2
    attest_and_unfreeze(site, 1)

    number = int(site.status(1)["owner"].removeprefix("node"))
    (owner,) = site.lose(number)
    site.await_launches()
    owner.boot()
    site.hosts[number] = owner
    site.await_voters(number)
    site.reboot_all()
    assert site.duplicates() == []


def voter_pids(site):
    return [site.hosts[n].stdout_of(f"systemctl show --value -p MainPID fencepost-runner@node{n}") for n in (1, 2)]


def make_node3_owner(site):
    """Suspend the owner until another voter takes over, as often as it takes. Nothing restarts."""

    def depose():
        site.await_voters(4)
        owner = site.status(4)["owner"]
        if owner in {"node1", "node2"}:
            host, unit = site.hosts[int(owner[-1])], f"fencepost-runner@{owner}"
            host.run(f"systemctl kill --signal=STOP {unit}")
            wait_for("another owner", lambda: site.status(4).get("owner") not in {None, owner}, PATIENCE_S)
            host.run(f"systemctl kill --signal=CONT {unit}")
        return owner == "node3"

    wait_for("node3 to be the owner", depose, 600)


def leave_a_job_running_on_host3(site):
    first, third = site.hosts[1], site.hosts[3]
    first.put("billing.toml", BILLING)
    first.run("fencepost apply -f billing.toml")
    third.run("touch /var/tmp/hang")

    def try_once():
        first.run("fencepost trigger billing/close", check=False)
        return third.run("test -e /var/tmp/hanging", check=False).returncode == 0

    wait_for("the job to start on host3", try_once, PATIENCE_S)


def recover_worker3_on_host4(site):
    first = site.hosts[1]

    def attempts():
        rows = json.loads(first.stdout_of("fencepost unknown --worker worker3 --json"))
        return rows if any(row["schedule"] == "close" for row in rows) else None

    rows = wait_for("the lost job to be Unknown", attempts, PATIENCE_S)
    variables = {"WORKER": "worker3", "LOST_HOST": rows[0]["host"], "HOST": "host4"}
    listing, attest, *rest = commands("incidents/host-lost.md")
    assert "billing/close" in site.follow(1, [listing], **variables)

    def is_attested():  # refused while an unused permit may still be valid
        listed = " ".join(f"--row {row['run_id']}:{row['attempt']}:{row['row_revision']}" for row in attempts())
        return "refused" not in site.follow(1, [f"{attest} || echo refused"], ROWS=listed, **variables)

    wait_for("the attestation", is_attested, PATIENCE_S)
    site.follow(1, rest, **variables)
    wait_for("the schedule to run again", lambda: "Succeeded" in first.stdout_of(rest[-1]), PATIENCE_S)


def check_that_the_lost_host_is_rejected(site, lost):
    disk, launches = site.status(4)["voters"][2]["disk_id"], [each for each in site.launches() if each.host == 3]
    lost.boot()
    journal = "journalctl --unit fencepost-runner@node3"
    wait_for("the old disk to be rejected", lambda: "was replaced" in lost.stdout_of(journal), PATIENCE_S)
    site.await_launches()
    assert site.status(1)["voters"][2]["disk_id"] == disk
    assert [each for each in site.launches() if each.host == 3] == launches
    lost.power_off()


def test_a_lost_host_is_replaced_at_a_new_address_without_restarting_the_others(site, record_property):
    site.uses_names = True
    site.follow_tutorial()
    for n in (1, 2):
        site.hosts[n].run(f"""sed -i '/^.listen/a probes = "0.0.0.0:7401"' /etc/fencepost/node{n}.toml""")
        site.hosts[n].run(f"systemctl restart fencepost-runner@node{n}")
        site.await_voters(n)
    leave_a_job_running_on_host3(site)
    survivors = voter_pids(site)
    (lost,) = site.lose(3)
    wait_for("worker3 to be out of contact", lambda: "worker3" in site.hosts[1].stdout_of("fencepost unknown"))
    site.await_launches()
    fourth = site.install(4)

    began_s = time.time()
    site.follow(1, commands(REPLACE, "Replace a voter's host"))
    ended_s = time.time()
    wait_for("a later launch", lambda: site.launches()[-1].at_s > ended_s + 2)
    times = [each.at_s for each in site.launches()]
    gaps = [later - earlier for earlier, later in pairwise(times) if later > began_s]
    record_property("longest_gap_between_launches_s", round(max(gaps), 2))
    assert ":7401" in fourth.stdout_of("ss -ltn")
    recover_worker3_on_host4(site)

    make_node3_owner(site)
    site.await_launches()
    for host in site.hosts.values():
        host.run("systemctl restart fencepost-worker")
    site.await_launches()
    make_node3_owner(site)
    site.await_launches()
    check_that_the_lost_host_is_rejected(site, lost)
    assert voter_pids(site) == survivors

    site.reboot_all()
    assert site.duplicates() == []


def test_a_cluster_is_restored_on_new_hosts_at_new_addresses(site):
    site.follow_tutorial()
    survivor = site.install(7)
    site.follow(1, ["fencepost worker add worker7 | ssh 10.0.0.7 fencepost join /etc/fencepost-worker --start"])
    site.hosts[1].run("install -D -o fencepost-worker -m 600 /etc/hostname /etc/fencepost-worker/secrets/ops/token")
    back_up(site)
    site.follow(1, ["scp -r /var/backups/fencepost fencepost-files.tar.gz 10.0.0.7:"])
    site.lose(1, 2, 3)

    first, *_ = [site.install(number) for number in (4, 5, 6)]
    survivor.run("scp -r fencepost 10.0.0.4:/var/backups && scp fencepost-files.tar.gz 10.0.0.4:")
    unpack, choose, restore, *rest = commands(RESTORE, "Restore on new hosts")
    site.follow(4, [unpack])
    refused = first.run(f"{choose}; {re.sub(r' --host [^ ]+', '', restore)}", check=False)
    assert "10.0.0.1, which is not an address of this host" in refused.stderr
    site.follow(4, [choose, restore, *rest])
    site.follow(4, ["fencepost credential rotate worker7 | ssh 10.0.0.7 fencepost join /etc/fencepost-worker --start"])
    attest_and_unfreeze(site, 4)
    assert "restored" in site.follow(4, commands(RESTORE, "After the restore"))
    assert site.status(6)["generation"] == 2
    assert first.stdout_of("sudo -u fencepost-worker cat /etc/fencepost-worker/secrets/ops/token") == "host1"

    site.reboot_all()
    assert site.duplicates() == []
