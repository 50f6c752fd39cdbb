"""What messages advise on Kubernetes, where the guides for hosts and their commands do not apply."""

import os
from typing import Final

from fencepost.manual import cite

BACKUP_GUIDE: Final = cite("docs/operate/kubernetes.md#back-up-and-restore")
UPGRADE_GUIDE: Final = cite("docs/operate/kubernetes.md#upgrade")
VOLUME_GUIDE: Final = cite("docs/operate/kubernetes.md#replace-a-lost-volume")
INSPECT_POD: Final = "`kubectl describe pod` and `kubectl logs --all-containers`"
RELEASE_HOLD: Final = "To unpin the version, set the chart's `holdClusterVersion` to 0 and run `helm upgrade`"


def is_in_pod() -> bool:
    """Return whether this process runs in a pod. The kubelet sets this variable even without service links."""
    return bool(os.environ.get("KUBERNETES_SERVICE_HOST"))


def restore_guide() -> str:
    """Cite the restore for a voter that runs where this process does."""
    return BACKUP_GUIDE if is_in_pod() else cite("docs/incidents/disaster-recovery.md")
