"""Finds the worker's pod in the files that the kubelet mounts, so that a manifest need not pass anything."""

import re
from pathlib import Path
from typing import Final

import msgspec

from fencepost.worker.engine.linux.pid_namespace import KUBELET_MOUNT
from fencepost.worker.engine.pods.settings import SERVICE_ACCOUNT_DIR
from fencepost.worker.protocol.worker_pod import WorkerPod

_FIRST_SEARCH_DOMAIN: Final = re.compile(r"^search ([a-z0-9-]+)\.svc\.", re.MULTILINE)
_HOST_NETWORK_HEADER: Final = "# Kubernetes-managed hosts file (host network)"
_LABEL: Final = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


def find_own_pod(host_name: str, root: Path = Path("/")) -> WorkerPod | None:
    """Return the pod of this process; None outside Kubernetes, or in a sandbox that hides the sources of its mounts."""
    mount = KUBELET_MOUNT.search(_read(root / "proc/self/mountinfo"))
    if mount is None:
        return None
    uid, _, container = mount[1].split("/")
    has_name_of_node = _read(root / "etc/hosts").startswith(_HOST_NETWORK_HEADER)
    name = "" if has_name_of_node else host_name.partition(".")[0]
    fields = {
        "namespace": _if_valid(_find_namespace(root)),
        "name": _if_valid(name),
        "uid": uid,
        "container": container,
    }
    try:
        return msgspec.convert(fields, WorkerPod)
    except msgspec.ValidationError:  # the owner would refuse every poll
        return None


def _find_namespace(root: Path) -> str:
    if namespace := _read(root / Path(SERVICE_ACCOUNT_DIR).relative_to("/") / "namespace").strip():
        return namespace
    domain = _FIRST_SEARCH_DOMAIN.search(_read(root / "etc/resolv.conf"))
    return domain[1] if domain else ""


def _if_valid(name: str) -> str:
    return name if _LABEL.fullmatch(name) else ""


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
