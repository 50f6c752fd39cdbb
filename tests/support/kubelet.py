"""A stand-in scheduler and kubelet for one namespace, which runs each container's command as a local process.

Images, volumes, probes, sidecars and resource limits are ignored. `tests/worker/pods/test_stand_in.py` compares its
final statuses with those of a real kubelet.
"""

import json
import os
import queue
import re
import signal
import socket
import ssl
import subprocess
import threading
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.server import ThreadingHTTPServer
from typing import NamedTuple

from tests.support.kube_api import UNREACHABLE, ApiError
from tests.support.kubelet_logs import ContainerLog, LogHandler

STATUS_UNKNOWN = {
    "exitCode": 137,
    "reason": "ContainerStatusUnknown",
    "message": "The container could not be located when the pod was terminated",
}
"""A kubelet reports this for every container without an exit status in a terminated pod, even if it never started."""
NODE_PRESSURE = "The node was low on resource: memory."


class Start(NamedTuple):
    """One start of a container."""

    pod: str
    uid: str
    container: str
    env: dict


@dataclass
class PodState:
    """The node's own record of a pod. `processes`, `logs` and `states` are keyed by container name."""

    pod: dict
    processes: dict = field(default_factory=dict)
    logs: dict = field(default_factory=dict)
    states: dict = field(default_factory=dict)
    earlier: dict = field(default_factory=dict)  # the `restartCount` and `lastState` of each container that has them
    failure: dict = field(default_factory=dict)
    reported: dict | None = None
    accepted_at: float | None = None
    kill_at: float | None = None
    exit_reason: str | None = None
    has_lost_records: bool = False
    removed: bool = False


def timestamp(seconds=None):
    """Format a Unix time, by default now, as RFC 3339."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def expand(text, env):
    """Expand `$(NAME)` and `$$` as Kubernetes does in commands and variables."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda found: "$" if found[1] is None else env.get(found[1], found[0]), text)


def container_env(pod, container):
    """Return a container's variables. Supports literal values and references to plain pod fields."""
    env = {}
    for variable in container.get("env", ()):
        if "valueFrom" in variable:
            section, key = variable["valueFrom"]["fieldRef"]["fieldPath"].split(".")
            env[variable["name"]] = pod[section][key]
        else:
            env[variable["name"]] = expand(variable.get("value", ""), env)
    return env


class Kubelet:
    """A context manager that registers a node and runs the namespace's pods in background threads.

    `starts` lists every container start. To inject faults, set `unschedulable` to the scheduler's message, add to
    `missing_images`, or set `partitioned`, which freezes scheduling and status while processes keep running.
    """

    def __init__(self, api, namespace, folder):
        self.api, self.folder, self.node = api, folder, f"node-{namespace}"
        self.path = f"/api/v1/namespaces/{namespace}/pods"
        self.starts = []
        self.unschedulable = None
        self.missing_images = set()
        self.partitioned = False
        self._pods = {}
        self._starting = threading.Lock()  # a process can act before Popen has returned it
        self._events = queue.SimpleQueue()
        self._closed = threading.Event()
        self._watch_socket = None

    def __enter__(self):
        self.folder.mkdir(parents=True, exist_ok=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.api.certificate, self.api.key)
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), LogHandler)
        self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self._server.kubelet = self
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self._server.server_port}},
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        self.api.request("POST", "/api/v1/nodes", {"metadata": {"name": self.node}, "status": status})
        loops = (self._watch, self._reconcile, lambda: self._server.serve_forever(0.1))
        self._threads = [threading.Thread(target=loop, daemon=True) for loop in loops]
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._closed.set()
        if self._watch_socket:
            with suppress(OSError):
                socket.socket.shutdown(self._watch_socket, socket.SHUT_RDWR)
        self._server.shutdown()
        self._server.server_close()
        for thread in self._threads:
            thread.join()
        for state in self._pods.values():
            signal_containers(state, signal.SIGKILL)
            for process in state.processes.values():
                process.wait()

    def state(self, name):
        """Return the record of the latest pod with this name."""
        with self._starting:
            return [state for state in self._pods.copy().values() if state.pod["metadata"]["name"] == name][-1]

    def rotate_logs(self, name):
        """Rotate a pod's logs, after which only open streams can read the earlier lines."""
        for log in self.state(name).logs.values():
            log.rotate()

    def oom_kill(self, name):
        """Kill a pod's containers and report them as OOMKilled."""
        self.state(name).exit_reason = "OOMKilled"
        signal_containers(self.state(name), signal.SIGKILL)

    def evict(self, name, message=NODE_PRESSURE):
        """Begin the eviction of a pod, by default because of node pressure."""
        self.state(name).failure = {"reason": "Evicted", "message": message}

    def reboot(self, name):
        """Kill a pod's containers, which the runtime then reports without their exit code."""
        self.state(name).exit_reason = "Unknown"
        signal_containers(self.state(name), signal.SIGKILL)

    def lose_records(self, name):
        """Kill a pod's containers and forget them. Those never reported as started run again, init containers first."""
        self.state(name).has_lost_records = True

    def _watch(self):
        """Queue pod listings and watch events until closed, listing again after each interruption."""
        headers = {"Authorization": f"Bearer {self.api.admin_token}"}
        while not self._closed.is_set():
            with suppress(ApiError, ValueError, *UNREACHABLE), closing(self.api.connection()) as connection:
                listing = self.api.request("GET", self.path)
                self._events.put(("LIST", listing["items"]))
                version = listing["metadata"]["resourceVersion"]
                connection.request("GET", f"{self.path}?watch=1&resourceVersion={version}", headers=headers)
                self._watch_socket = connection.sock
                with connection.getresponse() as response:
                    while not self._closed.is_set():
                        event = json.loads(response.readline())
                        if event.get("type", "ERROR") == "ERROR":
                            break
                        self._events.put((event["type"], [event["object"]]))
            self._closed.wait(0.2)

    def _reconcile(self):
        """Apply queued events and advance every pod until closed. Transient API errors are retried."""
        while not self._closed.wait(0.03):
            if self.partitioned:
                continue
            while not self._events.empty():
                kind, pods = self._events.get()
                for state in self._pods.values() if kind == "LIST" else ():
                    state.removed = True
                for pod in pods:
                    state = self._pods.setdefault(pod["metadata"]["uid"], PodState(pod))
                    state.pod, state.removed = pod, kind == "DELETED"
            for state in self._pods.values():
                try:
                    with suppress(*UNREACHABLE):
                        self._advance(state)
                except ApiError as error:
                    if error.status in {400, 422}:
                        raise

    def _advance(self, state):
        """Take a pod's next step: bind it, run or stop its containers, report status, or confirm its deletion."""
        metadata, spec = state.pod["metadata"], state.pod["spec"]
        if state.removed:
            signal_containers(state, signal.SIGKILL)
        elif "nodeName" not in spec:
            if not spec.get("schedulingGates") and "deletionTimestamp" not in metadata:
                self._schedule(state)
        elif state.pod["status"]["phase"] in {"Succeeded", "Failed"}:
            signal_containers(state, signal.SIGKILL)
            if metadata.get("deletionGracePeriodSeconds"):
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
                self.api.request("DELETE", f"{self.path}/{metadata['name']}", options)
        else:
            state.accepted_at = state.accepted_at or time.time()
            if state.has_lost_records:
                forget_containers(state)
            record_exits(state)
            if time.time() - state.accepted_at >= spec.get("activeDeadlineSeconds", float("inf")):
                message = "Pod was active on the node longer than the specified deadline"
                state.failure = {"reason": "DeadlineExceeded", "message": message}
            if state.failure or state.kill_at or "deletionTimestamp" in metadata:
                terminate(state)
                discard_logs(state)
            else:
                self._start_due_containers(state)
            self._report(state, pod_status(state))

    def _schedule(self, state):
        """Bind a pod to the node, or report it as unschedulable."""
        if message := self.unschedulable:
            condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
            self._report(state, {"conditions": [condition]})
        else:
            metadata = {key: state.pod["metadata"][key] for key in ("name", "uid")}
            binding = {"metadata": metadata, "target": {"kind": "Node", "name": self.node}}
            self.api.request("POST", f"{self.path}/{metadata['name']}/binding", binding)

    def _report(self, state, status):
        """Write a changed status, keeping other components' conditions. Raises a conflict if the pod has changed."""
        if status != state.reported:
            conditions = {
                each["type"]: each for each in state.pod["status"].get("conditions", []) + status["conditions"]
            }
            merged = {**state.pod["status"], **status, "conditions": list(conditions.values())}
            path = f"{self.path}/{state.pod['metadata']['name']}/status"
            self.api.request("PUT", path, {**state.pod, "status": merged})
            state.reported = status

    def _start_due_containers(self, state):
        """Start the next init container, or the main containers once all init containers have succeeded."""
        spec = state.pod["spec"]
        pending = [each for each in spec.get("initContainers", ()) if exit_code(state, each) != 0]
        for container in pending[:1] or spec["containers"]:
            if container["name"] in state.processes or exit_code(state, container) is not None:
                continue
            if container["image"] in self.missing_images:
                waiting = {"reason": "ImagePullBackOff", "message": f'Back-off pulling image "{container["image"]}"'}
                state.states[container["name"]] = {"waiting": waiting}
            else:
                with self._starting:
                    state.states[container["name"]] = self._start(state, container)

    def _start(self, state, container):
        """Record a start, spawn the container's command (`true` if it has none) and return its container state."""
        metadata, name, env = state.pod["metadata"], container["name"], container_env(state.pod, container)
        argv = [expand(word, env) for word in container.get("command", []) + container.get("args", [])]
        self.starts.append(Start(metadata["name"], metadata["uid"], name, env))
        state.logs[name] = ContainerLog(self.folder / f"{metadata['uid']}-{name}.log")
        try:
            with state.logs[name].path.open("wb") as log:
                state.processes[name] = subprocess.Popen(
                    argv or ["true"],
                    env={"PATH": os.defpath, "HOSTNAME": metadata["name"], **env},
                    cwd=container.get("workingDir", self.folder),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                )
        except OSError as error:
            times = {"startedAt": timestamp(0), "finishedAt": timestamp(), "containerID": container_id(state, name)}
            return {"terminated": {"exitCode": 128, "reason": "StartError", "message": str(error), **times}}
        return {"running": {"startedAt": timestamp()}}


def container_id(state, name):
    """Return the runtime ID of a created container."""
    return f"process://{state.pod['metadata']['uid']}-{name}"


def exit_code(state, container):
    """Return a container's exit code, or None if it has not terminated."""
    return state.states.get(container["name"], {}).get("terminated", {}).get("exitCode")


def signal_containers(state, number):
    """Signal the process group of each running container."""
    for process in list(state.processes.values()):
        if process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, number)


def record_exits(state):
    """Mark containers whose process has exited as terminated, and kill their remaining children."""
    for name, process in state.processes.items():
        if (running := state.states[name].get("running")) and (code := process.poll()) is not None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            reason = (state.exit_reason or "Error") if code else "Completed"
            code = 255 if reason == "Unknown" else code if code >= 0 else 128 - code
            result = {"exitCode": code, "reason": reason, "finishedAt": timestamp()}
            state.states[name] = {"terminated": {**running, **result, "containerID": container_id(state, name)}}


def forget_containers(state):
    """Kill and forget a pod's containers. A main container that was reported as running is not started again."""
    signal_containers(state, signal.SIGKILL)
    for name, process in state.processes.items():
        process.wait()
        state.earlier[name] = {"restartCount": 1}
    state.processes, state.states, state.has_lost_records = {}, {}, False
    for each in state.pod["spec"]["containers"]:
        state.earlier.pop(each["name"], None)
    for each in state.pod["status"].get("containerStatuses", ()):
        if "running" in each["state"]:
            state.earlier[each["name"]] = {"restartCount": 1, "lastState": {"terminated": STATUS_UNKNOWN}}
            state.kill_at = time.monotonic()


def terminate(state):
    """Send SIGTERM on the first call and SIGKILL on calls after the grace period."""
    if state.kill_at is None:
        default = state.pod["spec"]["terminationGracePeriodSeconds"]
        state.kill_at = time.monotonic() + state.pod["metadata"].get("deletionGracePeriodSeconds", default)
        signal_containers(state, signal.SIGTERM)
    elif time.monotonic() >= state.kill_at:
        signal_containers(state, signal.SIGKILL)


def discard_logs(state):
    """Remove the logs of a deleted or evicted pod's exited containers. A kubelet may do so before it reports the exit."""
    if "deletionTimestamp" in state.pod["metadata"] or state.failure.get("reason") == "Evicted":
        for name, log in state.logs.items():
            log.is_discarded = "terminated" in state.states[name]


def pod_status(state):
    """Return the status to report. The phase is terminal only once no container is running."""
    init, main = state.pod["spec"].get("initContainers", []), state.pod["spec"]["containers"]
    codes = [exit_code(state, each) for each in main]
    running = any("running" in each for each in state.states.values())
    initialized = all(exit_code(state, each) == 0 for each in init)
    finished = not running and bool(state.kill_at or None not in codes or any(exit_code(state, each) for each in init))
    is_evicted = finished and state.failure.get("reason") == "Evicted"
    if finished:
        phase = "Succeeded" if set(codes) == {0} and (is_evicted or not state.failure) else "Failed"
    else:
        phase = "Running" if all(each["name"] in state.processes for each in main) else "Pending"
    ready = phase == "Running" and set(codes) == {None}
    conditions = {"Initialized": initialized, "Ready": ready, "ContainersReady": ready}
    conditions["PodReadyToStartContainers"] = not finished
    has_reached_main = not init or any(each["name"] in state.states | state.earlier for each in main)
    status = {
        "phase": phase,
        "observedGeneration": state.pod["metadata"]["generation"],
        "startTime": timestamp(state.accepted_at),
        "conditions": [{"type": kind, "status": str(value)} for kind, value in conditions.items()],
        "initContainerStatuses": [
            container_status(state, each, final=finished and not n) for n, each in enumerate(init)
        ],
        "containerStatuses": [container_status(state, each, final=finished and has_reached_main) for each in main],
        **(state.failure if phase == "Failed" else {}),  # after a clean exit, only a condition shows an eviction
    }
    if is_evicted and state.failure["message"] == NODE_PRESSURE:
        status["conditions"].append({"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet"})
    return status


def container_status(state, container, *, final):
    """Return a container's status. With `final`, one that is still waiting becomes ContainerStatusUnknown."""
    name = container["name"]
    reason = "PodInitializing" if state.pod["spec"].get("initContainers") else "ContainerCreating"
    current = state.states.get(name, {"waiting": {"reason": reason}})
    status = {"name": name, "image": container["image"], "imageID": "", "restartCount": 0, "state": current}
    if "waiting" not in current:
        status["containerID"] = container_id(state, name)
    elif final:
        status["state"] = {"terminated": STATUS_UNKNOWN}
    return {**status, **state.earlier.get(name, {}), "ready": "running" in current, "started": "running" in current}
