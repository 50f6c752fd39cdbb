"""Runs the pods of an installed chart as local processes. Needs root, to give them their own /etc/hosts.

Each pod has a loopback address, and each container a directory with links to only the volumes that it mounts. Commands
and ConfigMaps come from the API server, with just those addresses and paths substituted.
"""

import base64
import http.client
import random
import re
import shutil
import ssl
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from tests.support.kube_api import UNREACHABLE
from tests.support.kubelet import container_env
from tests.support.processes import ENVIRON, HANG_S

SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


class ChartPod:
    """One replica of a StatefulSet. Its claimed volume, `data`, survives `recreate`."""

    def __init__(self, api, stateful_set, ordinal, folder):
        self.api, self.namespace = api, stateful_set["metadata"]["namespace"]
        self.name = f"{stateful_set['metadata']['name']}-{ordinal}"
        self.host = f"{self.name}.{stateful_set['spec']['serviceName']}.{self.namespace}.svc.cluster.local"
        self.spec = stateful_set["spec"]["template"]["spec"]
        self.containers = {each["name"]: each for each in self.spec["initContainers"] + self.spec["containers"]}
        self.folder, self.data, self.hosts = folder / self.name, folder / f"data-{self.name}", folder / "hosts"
        self.processes = {}
        self.recreate()

    def recreate(self):
        """Kill the containers, publish a new IP address and rebuild the ephemeral volumes. Starts nothing."""
        self.kill()
        self.ip = "127." + ".".join(str(random.SystemRandom().randint(1, 254)) for _ in range(3))
        self.hosts.touch()
        with self.hosts.open("r+") as file:  # never truncated, so that no lookup falls through to DNS
            addresses = {host: ip for ip, host in map(str.split, file)} | {self.host: self.ip}
            file.seek(0)
            file.write("".join(f"{ip:15} {host}\n" for host, ip in addresses.items()))
        shutil.rmtree(self.folder, ignore_errors=True)
        self.data.mkdir(exist_ok=True)
        for path in self.data.rglob("*"):
            path.chmod(path.stat().st_mode | 0o660)  # as fsGroup does
        volumes = {each["name"]: self._volume_files(each) for each in self.spec["volumes"]}
        mounts = []
        if self.spec["automountServiceAccountToken"]:
            token = self.api.issue_token(self.namespace, self.spec["serviceAccountName"])
            volumes["token"] = {"token": token, "ca.crt": self.api.certificate.read_text()}
            mounts.append({"name": "token", "mountPath": SERVICE_ACCOUNT})
        for volume, files in volumes.items():
            (self.folder / volume).mkdir(parents=True)
            for name, text in files.items():
                (self.folder / volume / name).write_text(text)
        (self.folder / "data").symlink_to(self.data)
        for name, container in self.containers.items():
            for mount in container["volumeMounts"] + mounts:
                link = self.folder / f"{name}{mount['mountPath']}"
                link.parent.mkdir(parents=True, exist_ok=True)
                link.symlink_to(self.folder / mount["name"])

    def _volume_files(self, volume):
        """Fetch the files of a ConfigMap or Secret volume, by name. Other volumes are empty."""
        path = f"/api/v1/namespaces/{self.namespace}"
        if source := volume.get("configMap"):
            data = self.api.request("GET", f"{path}/configmaps/{source['name']}")["data"]
            return {name: self._localize(text) for name, text in data.items()}
        if source := volume.get("secret"):
            data = self.api.request("GET", f"{path}/secrets/{source['secretName']}")["data"]
            selected = {item["path"]: data[item["key"]] for item in source.get("items", ())} or data
            return {name: base64.b64decode(value).decode() for name, value in selected.items()}
        return {}

    def _localize(self, text):
        """Replace listen addresses with the pod's, and put container paths under the working directory."""
        text = re.sub(r"0\.0\.0\.0|127\.0\.0\.1", self.ip, text)
        return re.sub(r'(^|"|-r |--config )(?=/(etc|mnt|var)/)', r"\1/proc/self/cwd", text)

    def _process_options(self, container, argv):
        """Return the subprocess arguments that run `argv` in a container."""
        with_hosts = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', self.hosts]
        env = {
            **ENVIRON,
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(self.api.port),
            **container_env({"metadata": {"name": self.name}}, self.containers[container]),
        }
        return {"args": [*with_hosts, *map(self._localize, argv)], "env": env, "cwd": self.folder / container}

    def start(self, name):
        """Start a container without waiting for it."""
        container = self.containers[name]
        options = self._process_options(name, container["command"] + container.get("args", []))
        with (self.folder / f"{name}.log").open("wb") as log:
            self.processes[name] = subprocess.Popen(**options, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def start_after_setup(self, *names):
        """Run the init container to success, starting it if necessary, and then start these containers."""
        if "setup" not in self.processes:
            self.start("setup")
        assert self.processes["setup"].wait(HANG_S) == 0, self.log("setup")
        for name in names:
            self.start(name)

    def exec(self, container, command, stdin):
        """Run a command in a container to completion, like `kubectl exec -i`."""
        options = self._process_options(container, command.split())
        return subprocess.run(**options, input=stdin, capture_output=True, timeout=HANG_S, check=False)

    def log(self, container):
        """Return a container's output so far."""
        return (self.folder / f"{container}.log").read_text()

    def get_status(self, port, path, headers=()):
        """Return the status of an HTTPS GET, or None if unreachable. Like a kubelet, ignore the certificate."""
        tls = ssl._create_unverified_context()
        try:
            with closing(http.client.HTTPSConnection(self.ip, port, context=tls, timeout=HANG_S)) as connection:
                connection.request("GET", path, headers=dict(headers))
                with connection.getresponse() as response:
                    return response.status
        except UNREACHABLE:
            return None

    def probe(self, kind="readinessProbe"):
        """Return whether one of the voter's probes succeeds. Fail with its log if it has exited."""
        assert self.processes["voter"].poll() is None, self.log("voter")
        request = self.containers["voter"][kind]["httpGet"]
        assert request["scheme"] == "HTTPS"
        return self.get_status(request["port"], request["path"]) == 200

    def kill(self):
        """Kill and reap all containers."""
        while self.processes:
            _, process = self.processes.popitem()
            process.kill()
            process.wait()
