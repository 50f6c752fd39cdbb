"""The next steps that replace those for hosts when the voters run in Kubernetes."""

from typing import Final

from fencepost.manual.kubernetes import BACKUP_GUIDE, INSPECT_POD, RELEASE_HOLD, UPGRADE_GUIDE, VOLUME_GUIDE

NEXT_STEPS: Final = {
    "backup_old": f"Read the logs of the latest backup Job, and see {BACKUP_GUIDE}.",
    "console_down": f"Check its pod with {INSPECT_POD}. The other voters must reach its port.",
    "disk_not_accepted": f"See {VOLUME_GUIDE}.",
    "mixed_restores": f"Load every voter's volume from the same restore; see {BACKUP_GUIDE}.",
    "no_console": f"Check the voters' pods with {INSPECT_POD}.",
    "no_owner": f"A majority of the voters must run. Check their pods with {INSPECT_POD}.",
    "not_ready": "Run `fencepost doctor` in its pod.",
    "replacement_not_connected": "Run `fencepost doctor` in its pod to check the connections, and `fencepost status` in"
    " another voter's pod for the state of the cluster.",
    "upgrading": "New features become available once all voters are upgraded. Until then, a voter can return to a release"
    f" that supports the current cluster version. See {UPGRADE_GUIDE}.",
    "version_held": f"{RELEASE_HOLD}; that rules out a rollback. See {UPGRADE_GUIDE}.",
    "voter_unreachable": f"Check its pod with {INSPECT_POD}. If its volume is lost, see {VOLUME_GUIDE}.",
}
"""By the name of the condition."""
