"""The Debian package and the unit of "Go to production" on an emulated machine, through a reboot and a power cut.

Each job appends its run ID to NAME.started, waits for the file NAME.release, and appends the ID to NAME.finished. The
test compares these files with the states that the cluster reports. It uses four schedules:

- `tick` runs every two seconds throughout.
- `command` is a command that is running at the reboot, and again at the power cut.
- `plain` is a Python task of `install_shop`, which is running at the same moments.
- `last` is triggered just before the power cut, to show that an acknowledged request is on disk.
"""

import shutil
from functools import partial

import pytest
from structlog.testing import capture_logs

from fencepost.cluster.storage.checkpoint_db_file import verify_file
from fencepost.cluster.storage.page_checksums import PAGE_BYTES
from fencepost.cluster.storage.raft_db_schema import read_identity
from fencepost.cluster.storage.sqlite import open_unmodified, open_writer
from tests.support.debian_hosts import running_host
from tests.support.shop_service import EFFECTS, effects, install_shop, run_states, start_job, trigger, wait_until
from tests.support.virtual_machine import MISSING, convert_host

pytestmark = [
    pytest.mark.vm,
    pytest.mark.host,
    pytest.mark.processes,
    pytest.mark.timeout(5400),
    pytest.mark.skipif(bool(MISSING), reason=f"for a virtual machine this host lacks {MISSING}"),
]

VOTER = "fencepost-runner@node1"
WORKERS = ("fencepost-worker", "shop-worker")
STOP_TIMEOUT_S = 5
"""The workers' `TimeoutStopSec`, shortened from a minute so that the jobs can outlast it at the reboot."""
JOB = f"""
cd {EFFECTS}
record() {{ echo "$2" >> "$1" && sync "$1"; }}
[ $1 != tick ] || record occurrences "$FENCEPOST_SCHEDULED_FOR"
record $1.started $FENCEPOST_RUN_ID
until [ -e $1.release ]; do sleep 1; done
record $1.finished $FENCEPOST_RUN_ID
"""
SCHEDULES = """
[[schedule]]
namespace = "shop"
name = "tick"
every = "2s"
on_unknown = "prove"
command.argv = ["sh", "/srv/job", "tick"]

[[schedule]]
namespace = "shop"
name = "command"
manual = true
command.argv = ["sh", "/srv/job", "command"]

[[schedule]]
namespace = "shop"
name = "last"
manual = true
on_unknown = "prove"
command.argv = ["sh", "/srv/job", "last"]
"""


@pytest.fixture
def machine(package, tmp_path):
    """Install everything on a container host, which is much faster, and convert its disk to a virtual machine."""
    with running_host(tmp_path, "vm") as host:
        install_shop(host, package)
        host.put("job", JOB.encode())
        host.put("commands.toml", SCHEDULES.encode())
        host.run(f"install job /srv && touch {EFFECTS}/{{tick,last}}.release")  # these two never wait
        host.run(f"systemctl stop {' '.join(WORKERS)}")
        host.put("stop.conf", f"[Service]\nTimeoutStopSec={STOP_TIMEOUT_S}\n".encode())
        for unit in WORKERS:
            host.run(f"install -D -m 644 -t /etc/systemd/system/{unit}.service.d stop.conf")
        host.run("fencepost apply -f commands.toml")
        host.run(f"systemctl stop {VOTER}")
        machine = convert_host(host, tmp_path)
    yield machine
    machine.cut_power()


def boot(machine):
    """Boot, and wait until the services have resumed the schedule by themselves."""
    machine.boot()
    count = f"$(cat {EFFECTS}/tick.finished | wc -l)"
    before = int(machine.run(f"echo {count}").stdout)
    wait_until(machine, f"(({count} > {before}))")


def reboot_during_jobs(machine):
    """Reboot with jobs that outlast the units' own stop timeout; return their run IDs."""
    runs = [start_job(machine, "command"), start_job(machine, "plain")]
    machine.run("systemctl reboot")
    for unit in WORKERS:
        wait_until(machine, f"test -d /run/{unit}/host-shutdown")
    # The workers have seen the shutdown. They must delay it beyond their stop timeout, and the voter must stay up.
    machine.run(f"sleep {2 * STOP_TIMEOUT_S} && systemctl is-active {VOTER}")
    machine.finish_shutdown(f"touch {EFFECTS}/{{command,plain}}.release")
    boot(machine)
    return runs


def run_startup_check(folder):
    """Run a voter's startup check; return whether it finds the database corrupt, and what it logs."""
    path = folder / "checkpoint.db"
    with open_unmodified(folder / "raft.db") as log:
        identity = read_identity(folder / "raft.db", log)
    with capture_logs() as logs:
        return verify_file(path, identity, partial(open_writer, path, "NORMAL")).is_corrupt, logs


def check_that_the_database_is_verified(machine, folder):
    """The files that the power cut left must pass the startup check, and fail it with one changed bit."""
    machine.copy_out("/var/lib/fencepost/data/node1", folder)
    changed = shutil.copytree(folder / "node1", folder / "changed")
    path = changed / "checkpoint.db"
    with open_unmodified(path) as db:  # no commit writes to this table, so the WAL cannot repair its page
        (page,) = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'cluster_disk'").fetchone()
    content = bytearray(path.read_bytes())
    middle_of_page = page * PAGE_BYTES - PAGE_BYTES // 2  # pages are numbered from 1
    content[middle_of_page] ^= 1
    path.write_bytes(content)
    assert run_startup_check(folder / "node1") == (False, [])
    assert run_startup_check(changed) == (True, [])


def test_no_work_is_repeated_or_lost_in_a_reboot_and_a_power_cut(machine, tmp_path):
    boot(machine)
    rebooted_runs = reboot_during_jobs(machine)

    cut_command = start_job(machine, "command")
    cut_task = start_job(machine, "plain")
    acknowledged = trigger(machine, "last")
    machine.cut_power()
    check_that_the_database_is_verified(machine, tmp_path)
    boot(machine)
    wait_until(machine, f"fencepost runs --state Quiesced --json | grep {cut_task}")

    # The schedule continues, so read launches before the states, and results after them.
    started = effects(machine, "*.started")
    occurrences = effects(machine, "occurrences")
    states = run_states(machine)
    finished = set(effects(machine, "*.finished"))

    # The reboot waited for its jobs, but the power cut killed its own.
    assert [states[run] for run in rebooted_runs] == ["Succeeded", "Succeeded"]
    assert finished.isdisjoint({cut_command, cut_task})
    assert states[cut_command] == "Unknown"
    assert states[cut_task] == "Quiesced"  # its `on_unknown = "prove"` accepts the new boot as proof that it stopped

    # No run was lost, and no success is false.
    assert acknowledged in states
    assert set(started) <= states.keys()
    assert finished >= {run for run, state in states.items() if state == "Succeeded"}

    # No run or occurrence started twice.
    assert len(started) == len(set(started))
    assert len(occurrences) == len(set(occurrences))

    assert "its host rebooted" in machine.run("fencepost unknown").stdout
    assert "corrupt" not in machine.run(f"journalctl --unit {VOTER}").stdout
