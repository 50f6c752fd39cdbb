"""Loses a cluster with its worker's data, as the deletion of its Kubernetes namespace does, and restores it."""

import shutil

from tests.support.processes import HANG_S, wait_for


def take_backup(cluster):
    cluster.wait_for_owner()
    cluster.cli("backup", "--into", str(cluster.folder / "backups")).check_returncode()


def lose_and_restore(cluster):
    """Restore the backup of `take_backup`, and start the worker with a new ledger."""
    cluster.kill("worker", *cluster.voters)
    shutil.rmtree(cluster.dir / "data/worker1")
    (backup,) = (cluster.folder / "backups").iterdir()
    attestation = ("--attester", "a", "--statement", "All old voters are stopped", "--evidence", "killed")
    done = cluster.call("restore", str(backup), str(cluster.dir), *attestation)
    assert done.returncode == 0, done.stderr
    cluster.start_voters()
    cluster.unfreeze()
    cluster.start("worker", options=["--hand-over"])


def wait_for_status(cluster, *texts):
    """Return the output of `status`, without line breaks, once it has all of these texts."""

    def probe():
        shown = " ".join(cluster.cli("status").stdout.split())
        return all(text in shown for text in texts) and shown

    return wait_for(f"a status with {texts}", probe, 2 * HANG_S)
