"""A real etcd and kube-apiserver on loopback, with RBAC. No controllers run, so nothing is garbage collected."""

import atexit
import http.client
import json
import secrets
import shutil
import ssl
import subprocess
import tempfile
from contextlib import closing
from functools import cache
from pathlib import Path

from tests.support.helm import program, worker_rbac
from tests.support.processes import HANG_S, free_base_port, wait_for

UNREACHABLE = (OSError, http.client.HTTPException)


class ApiError(Exception):
    """An error response from the API server."""

    def __init__(self, status, body):
        super().__init__(f"{status}: {body}")
        self.status = status


class ApiClient:
    """An administrator's client. Subclasses set `port`, `url`, `certificate`, `_tls` and the administrator's credentials."""

    def connection(self):
        """Return a new, unopened HTTPS connection."""
        return http.client.HTTPSConnection("127.0.0.1", self.port, context=self._tls, timeout=HANG_S)

    def request(self, method, path, body=None, *, token=None):
        """Return the response as parsed JSON or text, or raise ApiError. PATCH sends a JSON merge patch."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {token or self.admin_token}", "Content-Type": content_type}
        with closing(self.connection()) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            with connection.getresponse() as response:
                text = response.read().decode()
        if response.status >= 400:
            raise ApiError(response.status, text)
        return json.loads(text) if response.getheader("Content-Type") == "application/json" else text

    def create(self, manifest, *, dry_run=False, token=None):
        """Create an object, rejecting unknown fields, and return it as stored."""
        version, namespace = manifest["apiVersion"], manifest["metadata"].get("namespace")
        path = ("/api/v1" if version == "v1" else f"/apis/{version}") + (
            f"/namespaces/{namespace}" if namespace else ""
        )
        query = "fieldValidation=Strict" + ("&dryRun=All" if dry_run else "")
        plural = f"{manifest['kind'].lower()}s".replace("policys", "policies")
        return self.request("POST", f"{path}/{plural}?{query}", manifest, token=token)

    def ensure(self, manifest):
        """Create an object unless it exists."""
        try:
            self.create(manifest)
        except ApiError as error:
            if error.status != 409:
                raise

    def new_namespace(self, *service_accounts):
        """Create a uniquely named namespace with the service account `default` and those given. Return its name."""
        name = f"test-{secrets.token_hex(4)}"
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        for account in ("default", *service_accounts):
            self.ensure(
                {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account, "namespace": name}}
            )
        return name

    def authorize_worker(self, namespace):
        """Apply the chart's RBAC for `namespace`, wait for it to take effect, and return a token for the worker."""
        for manifest in worker_rbac(self.admin_kubeconfig, namespace):
            self.ensure(manifest)
        token = self.issue_token()
        review = {"spec": {"resourceAttributes": {"namespace": namespace, "verb": "create", "resource": "pods"}}}
        path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
        wait_for("the role binding", lambda: self.request("POST", path, review, token=token)["status"]["allowed"])
        return token

    def issue_token(self, namespace="default", account="fencepost-worker"):
        """Return a new service account token, valid for an hour."""
        path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token"
        return self.request("POST", path, {"spec": {}})["status"]["token"]

    def write_kubeconfig(self, path, token, url=None):
        """Write a kubeconfig for this server, or for a proxy at `url`, and return its path."""
        cluster = {"server": url or self.url, "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        path.touch(0o600)
        path.write_text(json.dumps(config))
        return path


class ApiServer(ApiClient):
    """A control plane with its files in `folder`."""

    def __init__(self, folder):
        self.folder = folder
        self._base = free_base_port(1)
        self.port = self._base + 1
        self.url = f"https://127.0.0.1:{self.port}"
        self.certificate, self.key = folder / "tls.crt", folder / "tls.key"
        self._processes = {}
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kubernetes"
        files = ["-addext", "subjectAltName=IP:127.0.0.1", "-out", self.certificate, "-keyout", self.key]
        subprocess.run(["openssl", *request.split(), *files], check=True, capture_output=True)
        self._tls = ssl.create_default_context(cafile=self.certificate)
        self.admin_token = secrets.token_hex(16)
        (folder / "tokens.csv").write_text(f"{self.admin_token},admin,admin,system:masters\n")
        self.admin_kubeconfig = self.write_kubeconfig(folder / "admin.kubeconfig", self.admin_token)

    def start(self):
        """Start etcd and the API server unless they are running, and wait for readiness."""
        etcd, peer = (f"http://127.0.0.1:{self._base + offset}" for offset in (101, 201))
        self._spawn(
            "etcd",
            f"""--data-dir=etcd --unsafe-no-fsync --listen-client-urls={etcd} --advertise-client-urls={etcd}
            --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}""",
        )
        self._spawn(
            "kube-apiserver",
            f"""--etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={self.port}
            --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 --allow-privileged
            --tls-cert-file=tls.crt --tls-private-key-file=tls.key --kubelet-preferred-address-types=InternalIP
            --authorization-mode=RBAC --token-auth-file=tokens.csv --service-account-issuer={self.url}
            --service-account-key-file=tls.crt --service-account-signing-key-file=tls.key
            --enable-priority-and-fairness=false --profiling=false""",
        )
        wait_for("the API server", self._is_ready, 3 * HANG_S)

    def _spawn(self, name, options):
        """Start a program unless it is running. It logs to NAME.log in the folder."""
        if name not in self._processes:
            with (self.folder / f"{name}.log").open("ab") as log:
                command = [program(name), *options.split()]
                self._processes[name] = subprocess.Popen(
                    command, cwd=self.folder, env={"GOGC": "300"}, stdout=log, stderr=log
                )

    def _is_ready(self):
        """Return whether the API server is ready. Fail with the log of any process that has exited."""
        for name, process in self._processes.items():
            assert process.poll() is None, (self.folder / f"{name}.log").read_text()[-3000:]
        try:
            return self.request("GET", "/readyz") and self.request("GET", "/api/v1/namespaces/default")
        except (ApiError, *UNREACHABLE):
            return False

    def kill(self, name="kube-apiserver"):
        """Kill the API server or etcd. `start` restarts it with the same port and data."""
        if process := self._processes.pop(name, None):
            process.kill()
            process.wait()

    def close(self):
        """Kill both processes and delete the folder."""
        self.kill()
        self.kill("etcd")
        shutil.rmtree(self.folder)


@cache
def _process_server():
    """Return this process's server, which is closed at exit. Does not start it."""
    server = ApiServer(Path(tempfile.mkdtemp(prefix="fencepost-kube-")))
    atexit.register(server.close)
    return server


def shared_api_server():
    """Return the server that all tests in this process share, starting or restarting it if necessary."""
    server = _process_server()
    server.start()
    return server
