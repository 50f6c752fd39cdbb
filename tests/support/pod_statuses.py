"""Pod statuses that a real kubelet wrote. To record them again, run `real_node/` with RECORD_POD_STATUSES=1."""

import json
import os
from pathlib import Path

FOLDER = Path(__file__).parents[1] / "worker/pods/statuses"
IS_RECORDING = bool(os.environ.get("RECORD_POD_STATUSES"))
_KEPT = {
    *("metadata", "generation", "deletionTimestamp", "deletionGracePeriodSeconds"),
    *("spec", "nodeName", "containers", "initContainers", "name"),
    *("status", "phase", "reason", "message", "observedGeneration", "conditions", "type"),
    *("containerStatuses", "initContainerStatuses", "containerID", "restartCount", "state", "lastState"),
    *("waiting", "running", "terminated", "exitCode", "startedAt"),
}


def recorded(name):
    """Return the successive versions of a scenario's first pod, from its binding to the node."""
    return [json.loads(line) for line in (FOLDER / f"{name}.jsonl").read_text().splitlines()]


def record(name, versions):
    """Replace a scenario's recording, if requested. Only fields that bear on the result are kept."""
    if IS_RECORDING:
        uid = versions[0]["metadata"]["uid"]
        bound = (each for each in versions if each["metadata"]["uid"] == uid and "nodeName" in each["spec"])
        lines = (json.dumps(_trimmed(each), separators=(",", ":")) for each in bound)
        (FOLDER / f"{name}.jsonl").write_text("".join(f"{line}\n" for line in dict.fromkeys(lines)))


def _trimmed(value):
    if isinstance(value, dict):
        return {key: _trimmed(each) for key, each in value.items() if key in _KEPT}
    return list(map(_trimmed, value)) if isinstance(value, list) else value
