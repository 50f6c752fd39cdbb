"""Fixtures for the pod engine: a namespace on the real API server, and a proxy that injects faults."""

import asyncio
import re
import ssl
from contextlib import asynccontextmanager, suppress

import aiohttp
import pytest
from aiohttp import web

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import WorkRef
from fencepost.worker.engine.pods.api import PodApi
from fencepost.worker.engine.pods.engine import PodEngine
from fencepost.worker.engine.pods.settings import AllowRule, KubernetesSettings
from fencepost.worker.protocol import PodTarget
from fencepost.worker.timing import Timing
from tests.support.commands import HostClock
from tests.support.fake_owner import claim
from tests.support.kube_api import shared_api_server
from tests.support.kubelet import Kubelet
from tests.support.processes import HANG_S, Cluster

MARKS = [pytest.mark.host]
KEY = ("r1", 1)


def script(text, **fields):
    """Return a pod target that runs a shell script."""
    return PodTarget(image="debian:13", command=("sh", "-c", text), **fields)


def pod_claim(target):
    """Return a claim of the attempt `KEY`."""
    return claim(KEY, incarnation="i", ledger="l", target=target)


async def submit(engine, target, permit_s=600):
    """Submit the attempt `KEY` with fencing token 7 and return its job, still gated."""
    capability = LaunchCapability(*KEY, 7, mint=MINT, expires_at_s=HostClock().mono_s() + permit_s)
    return await engine.submit(capability, pod_claim(target))


def ref_of(job, **fields):
    """Return what a ledger would store about a job."""
    return WorkRef(*KEY, job.receipt.execution_id, "pod", consumed_ms=job.receipt.started_ms, **fields)


async def until(probe):
    """Poll `probe` and return its first truthy result."""
    async with asyncio.timeout(HANG_S):
        while not (found := probe()):  # noqa: ASYNC110 - polls other processes
            await asyncio.sleep(0.02)
    return found


class PodNamespace:
    """A new namespace with the chart's RBAC, and a stand-in `kubelet`."""

    def __init__(self, folder, api=None):
        self.folder, self.api = folder, api or shared_api_server()
        self.name = self.api.new_namespace()
        self.token = self.api.authorize_worker(self.name)
        self.kubelet = Kubelet(self.api, self.name, folder / "node")
        self.allow = (AllowRule("*", self.name, ["default"]),)

    @asynccontextmanager
    async def running(self):
        """Run the kubelet. On exit, abort this loop's connections, whose TLS shutdown could outlast the loop."""
        try:
            with self.kubelet:
                yield self
        finally:
            for transport in list(asyncio.get_running_loop()._transports.values()):
                transport.abort()
            await asyncio.sleep(0)

    def revoke(self, resource):
        """Remove the worker's RBAC rule for a resource."""
        path = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{self.name}/roles/default:fencepost-worker"
        rules = [rule for rule in self.api.request("GET", path)["rules"] if resource not in rule["resources"]]
        self.api.request("PATCH", path, {"rules": rules})

    def kubeconfig(self, url=None):
        """Write the worker's kubeconfig, for the server or a proxy at `url`, and return its path."""
        return self.api.write_kubeconfig(self.folder / "kubeconfig", self.token, url)

    def engine(self, url=None, *, settings=None, environ=None, ledger_id="l", **timing):
        """Return an engine to enter. By default it authenticates with `kubeconfig(url)`."""
        api = PodApi(settings or KubernetesSettings(self.allow, self.kubeconfig(url)), environ or {}, HostClock())
        return PodEngine(
            api, self.allow, ledger_id=ledger_id, data_dir=self.folder, clock=HostClock(), timing=Timing(**timing)
        )

    def worker_table(self, url=None):
        """Write a kubeconfig and return the `[kubernetes]` table that uses it."""
        allow = f'{{ namespace = "*", kubernetes_namespace = "{self.name}", service_accounts = ["default"] }}'
        return f'\n[kubernetes]\nkubeconfig = "{self.kubeconfig(url)}"\nallow = [{allow}]\n'

    def request(self, method, path, body=None):
        """Send an administrator's request for a path below this namespace's pods."""
        return self.api.request(method, f"{self.kubelet.path}/{path}", body)

    def pods(self):
        return self.api.request("GET", self.kubelet.path)["items"]

    def has_live_process(self):
        """Return whether any container's process is running."""
        states = [self.kubelet.state(start.pod) for start in self.kubelet.starts]
        return any(process.poll() is None for state in states for process in state.processes.values())


class FaultProxy:
    """An HTTPS proxy for the API server.

    `fault(verb)` returns None to forward a request, "drop request", "drop reply", or a response to send instead. The
    verbs are POST, DRY_RUN, GET, WATCH, PATCH and DELETE. `requests` lists each request's verb and body.
    """

    def __init__(self, api):
        self.api, self.requests, self.fault = api, [], lambda _: None
        self._watches = set()

    def fail_once(self, **faults):
        """Apply each fault to the next request with its verb. Return the dictionary of faults not yet applied."""
        self.fault = lambda verb: faults.pop(verb, None)
        return faults

    def cut_watches(self):
        """Reset the connections of all watches."""
        for transport in self._watches:
            transport.abort()

    @asynccontextmanager
    async def serving(self):
        """Listen on loopback at `url` for the duration of the block."""
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.api.certificate, self.api.key)
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=self.api.certificate))
        runner = web.ServerRunner(web.Server(self._handle, handler_cancellation=True, access_log=None))
        async with aiohttp.ClientSession(connector=connector) as self._session:
            await runner.setup()
            await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
            self.url = f"https://127.0.0.1:{runner.addresses[0][1]}"
            try:
                yield self
            finally:
                self.cut_watches()
                await runner.cleanup()

    async def _handle(self, request):
        """Record a request and apply its fault. An upstream error resets the client's connection."""
        verb = "WATCH" if "watch" in request.query else "DRY_RUN" if "dryRun" in request.query else request.method
        transport, body = request.transport, await request.read()
        self.requests.append((verb, body))
        fault = self.fault(verb)
        if isinstance(fault, web.Response):
            return fault
        if verb == "WATCH":
            self._watches.add(transport)
        if fault != "drop request":
            headers = {name: request.headers[name] for name in ("Authorization", "Content-Type")}
            with suppress(aiohttp.ClientError, OSError):
                url = self.api.url + request.raw_path
                async with self._session.request(request.method, url, data=body, headers=headers) as upstream:
                    if fault != "drop reply":
                        response = web.StreamResponse(status=upstream.status)
                        await response.prepare(request)
                        async for chunk in upstream.content.iter_any():
                            await response.write(chunk)
                        return response
        transport.abort()
        return web.Response()


def pod_cluster(kube, voters, slots, url=None, init_with=None, workers=1):
    """Return a cluster, not yet started, whose workers run pods in the namespace `kube`."""
    cluster = Cluster(kube.folder, voters, workers, init_with=init_with)
    settings = f'slots = {slots}\nserves = ["pod"]\ntiming.prune_every_s = 1'
    for config in cluster.dir.glob("worker*.toml"):
        config.write_text(re.sub(r"slots = \d+", settings, config.read_text()) + kube.worker_table(url))
    return cluster


def one_run(name, command):
    """Return a schedule that runs a shell command in a pod, once and immediately."""
    timing = 'every = "1s"\nmax_runs = 1\ncatch_up.window = "1h"'
    pod = f'pod = {{ image = "debian:13", command = ["sh", "-c", "{command}"] }}'
    return f'[[schedule]]\nnamespace = "demo"\nname = "{name}"\n{timing}\n{pod}\n'
