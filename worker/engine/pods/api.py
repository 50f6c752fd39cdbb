"""Requests to the Kubernetes API server. Only this module uses the optional kubernetes_asyncio package.

The library provides authentication and transport. Responses are decoded into `model`, not its much larger classes.
"""

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

import aiohttp
import msgspec

from fencepost.worker.engine.http.outgoing import describe_error, read_limited
from fencepost.worker.engine.masking import mask_text
from fencepost.worker.engine.pods.model import FINALIZER, GATE, Event, Metadata, Node, Pod, Resource
from fencepost.worker.engine.pods.settings import KubernetesSettings
from fencepost.worker.ports import Clock
from fencepost.worker.protocol.retry_after import retry_after_ms

_REQUEST_TIMEOUT_S: Final = 30.0
_WATCH_S: Final = 60
_RELOAD_S: Final = 300.0
_MAX_THROTTLE_S: Final = 60.0
_STREAM_S: Final = 4 * 3600.0  # when a kubelet ends a stream anyway
MAX_LOG_STREAMS: Final = 64  # each takes an inotify instance on its node, which by default has 128
_CONNECTIONS: Final = 24 + MAX_LOG_STREAMS  # in addition to one per watch
_PAGE_SIZE: Final = 250
_MAX_EVENT_PAGES: Final = 8
_TRANSIENT: Final = frozenset({401, 408, 409, 410, 429})
_QUOTED_ENTRY: Final = re.compile(r"\{.*\}", re.DOTALL)
"""The library's errors identify a kubeconfig entry by quoting all of it, tokens and keys included."""

REQUIRED_PERMISSIONS: Final = (
    *((verb, "pods") for verb in ("create", "get", "list", "watch", "patch", "delete")),
    ("get", "pods/log"),
)
"""The verbs and resources that this module uses in each Kubernetes namespace."""
OPTIONAL_PERMISSIONS: Final = (("list", "events"),)


class ApiError(Exception):
    """A failed request. `status` is None without a response, in which case the request may still take effect."""

    def __init__(self, message: str, status: int | None = None) -> None:
        super().__init__(message)
        self.status = status

    @property
    def is_rejection(self) -> bool:
        """Whether the server refused the request for a reason that a retry is unlikely to change."""
        status = self.status
        return status is not None and status < HTTPStatus.INTERNAL_SERVER_ERROR and status not in _TRANSIENT


class _PodList(Resource, frozen=True):
    metadata: Metadata
    items: list[Pod]


class _EventList(Resource, frozen=True):
    metadata: Metadata
    items: list[Event]


class _Version(Resource, frozen=True):
    git_version: str


class _Decision(Resource, frozen=True):
    allowed: bool


class _AccessReview(Resource, frozen=True):
    status: _Decision


class _Failure(Resource, frozen=True):
    message: str = ""
    code: int | None = None


class PodApi:
    """A client for pods. Every request raises ApiError on failure, and leaves retries to the caller."""

    def __init__(self, settings: KubernetesSettings, environ: Mapping[str, str], clock: Clock) -> None:
        """`environ` supplies the server's address for in-cluster authentication."""
        self._settings, self._environ, self._clock = settings, environ, clock
        self._client: Any = None
        self._tls_files: list[bytes] = []
        self._host = self._authorization = ""
        self._reload_at_s = self._throttled_until_s = float("-inf")
        self._loading = asyncio.Lock()

    async def close(self) -> None:
        """Close all connections; requests in flight fail."""
        if self._client is not None:
            await self._client.close()

    async def create(self, manifest: Mapping[str, Any], *, dry_run: bool = False) -> Pod:
        """Create a pod, rejecting unknown fields, and return it as admitted."""
        query = {"fieldValidation": "Strict"} | ({"dryRun": "All"} if dry_run else {})
        async with self._request("POST", _pods_path(manifest["metadata"]["namespace"]), query, manifest) as body:
            return msgspec.json.decode(await body.read(), type=Pod)

    async def get(self, namespace: str, name: str) -> Pod | None:
        """Return a pod's latest version, or None if it does not exist."""
        return await self._get_object(f"{_pods_path(namespace)}/{name}", Pod)

    async def get_node(self, name: str) -> Node | None:
        """Return a node, or None if it does not exist."""
        return await self._get_object(f"/api/v1/nodes/{name}", Node)

    async def _get_object[R: Resource](self, path: str, kind: type[R]) -> R | None:
        try:
            async with self._request("GET", path) as body:
                return msgspec.json.decode(await body.read(), type=kind)
        except ApiError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return None
            raise

    async def lift_gate(self, pod: Pod) -> None:
        """Remove Fencepost's scheduling gate from the pod with this UID, so that it can start. Idempotent."""
        gates = [{"name": GATE, "$patch": "delete"}]
        await self._send_mutation(
            "PATCH", pod, {"metadata": {"uid": pod.metadata.uid}, "spec": {"schedulingGates": gates}}
        )

    async def delete_if_unchanged(self, pod: Pod) -> None:
        """Request graceful deletion; fails with 409 if the pod has changed. The finalizer preserves its status."""
        version = {"uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version}
        grace_s = max(1, pod.spec.termination_grace_period_seconds)  # 0 would be a force deletion
        await self._send_mutation("DELETE", pod, {"preconditions": version, "gracePeriodSeconds": grace_s})

    async def purge(self, pod: Pod) -> None:
        """Force-delete the pod with this UID and remove Fencepost's finalizer, which discards its status."""
        uid = {"uid": pod.metadata.uid}
        await self._send_mutation("DELETE", pod, {"preconditions": uid, "gracePeriodSeconds": 0})
        await self._send_mutation(
            "PATCH", pod, {"metadata": {**uid, "$deleteFromPrimitiveList/finalizers": [FINALIZER]}}
        )

    async def list_pods(self, namespace: str, selector: str) -> tuple[list[Pod], str]:
        """Return a consistent list of the pods that match a label selector, and the version to watch from."""
        pods: list[Pod] = []
        query = {"labelSelector": selector, "limit": str(_PAGE_SIZE)}
        while True:
            async with self._request("GET", _pods_path(namespace), query) as body:
                page = msgspec.json.decode(await body.read(), type=_PodList)
            pods += page.items
            if not page.metadata.next_page:
                return pods, page.metadata.resource_version
            query["continue"] = page.metadata.next_page

    async def watch(self, namespace: str, selector: str, version: str) -> AsyncIterator[tuple[str, Pod]]:
        """Yield event types and pods after `version`, for about a minute. Fails with 410 if the version has expired."""
        query = {"labelSelector": selector, "resourceVersion": version, "timeoutSeconds": str(_WATCH_S)}
        query |= {"watch": "true", "allowWatchBookmarks": "true"}
        async with self._request("GET", _pods_path(namespace), query, timeout_s=_WATCH_S + _REQUEST_TIMEOUT_S) as body:
            async for line in body:
                yield _decode_event(line)

    def open_log(
        self, pod: Pod, container: str, since: datetime | None, *, follow: bool
    ) -> AbstractAsyncContextManager[aiohttp.StreamReader]:
        """Open a container's log from the second of `since`. Each line starts with a timestamp and a space."""
        query = {"container": container, "timestamps": "true"} | ({"follow": "true"} if follow else {})
        if since is not None:
            query["sinceTime"] = since.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        timeout_s = _STREAM_S if follow else _REQUEST_TIMEOUT_S
        return self._request("GET", f"{_pod_path(pod)}/log", query, timeout_s=timeout_s)

    async def list_warnings(self, namespace: str) -> list[Event]:
        """Return the Warning Events about a namespace's pods, up to a limit."""
        events: list[Event] = []
        query = {"fieldSelector": "type=Warning,involvedObject.kind=Pod", "limit": str(_PAGE_SIZE)}
        for _ in range(_MAX_EVENT_PAGES):
            async with self._request("GET", f"/api/v1/namespaces/{namespace}/events", query) as body:
                page = msgspec.json.decode(await body.read(), type=_EventList)
            events += page.items
            if not page.metadata.next_page:
                break
            query["continue"] = page.metadata.next_page
        return events

    async def server_version(self) -> str:
        """Return the API server's version, such as `v1.34.3`."""
        async with self._request("GET", "/version") as body:
            return msgspec.json.decode(await body.read(), type=_Version).git_version

    async def is_allowed(self, namespace: str, verb: str, resource: str) -> bool:
        """Return whether this client is authorized for a request. Any authenticated client may ask."""
        name, _, subresource = resource.partition("/")
        attributes = {"namespace": namespace, "verb": verb, "resource": name, "subresource": subresource}
        path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
        async with self._request("POST", path, body={"spec": {"resourceAttributes": attributes}}) as body:
            return msgspec.json.decode(await body.read(), type=_AccessReview).status.allowed

    async def _send_mutation(self, method: str, pod: Pod, body: object) -> None:
        """Send a PATCH or DELETE for a pod and discard the response."""
        async with self._request(method, _pod_path(pod), body=body) as response:
            await response.read()

    @asynccontextmanager
    async def _request(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        body: object = None,
        *,
        timeout_s: float = _REQUEST_TIMEOUT_S,
    ) -> AsyncIterator[aiohttp.StreamReader]:
        """Send a request and yield the successful body. Any failure, or active throttling, raises ApiError."""
        if self._clock.mono_s() < self._throttled_until_s:
            raise ApiError("the Kubernetes API is rate limiting this worker", HTTPStatus.TOO_MANY_REQUESTS)
        await self.refresh_credentials()
        media_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Content-Type": media_type, "User-Agent": "fencepost"}
        if self._authorization:
            headers["Authorization"] = self._authorization
        url = self._host + path
        try:
            async with await self._client.request(
                method, url, query, headers, body, _preload_content=False, _request_timeout=timeout_s
            ) as response:
                if response.status >= HTTPStatus.MULTIPLE_CHOICES:
                    raise await self._handle_failure(response)
                yield response.content
        except TimeoutError:
            raise ApiError(f"no response from the Kubernetes API within {timeout_s:g} s") from None
        except msgspec.MsgspecError, aiohttp.http.HttpProcessingError:
            raise ApiError("invalid response from the Kubernetes API") from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise ApiError(f"cannot reach the Kubernetes API: {describe_error(error)}") from None

    async def _handle_failure(self, response: aiohttp.ClientResponse) -> ApiError:
        """Return the error for a response. A 401 expires the credentials, and a 429 suspends all requests."""
        if response.status == HTTPStatus.UNAUTHORIZED:
            self._reload_at_s = float("-inf")
        elif response.status == HTTPStatus.TOO_MANY_REQUESTS:
            wait_ms = retry_after_ms(response.headers.get("Retry-After"), None, now_ms=self._clock.wall_ms())
            self._throttled_until_s = self._clock.mono_s() + min((wait_ms or 1000) / 1000, _MAX_THROTTLE_S)
        try:
            message = msgspec.json.decode(await read_limited(response.content, 1 << 16), type=_Failure).message
        except msgspec.MsgspecError:
            message = response.reason or ""
        message = mask_text(message, [self._authorization.rpartition(" ")[2]])  # an authenticating proxy may echo it
        return ApiError(f"Kubernetes API status {response.status}: {message}", response.status)

    async def refresh_credentials(self) -> None:
        """Reload old or rejected credentials, or raise ApiError. Does not contact the API server."""
        try:
            from kubernetes_asyncio.config import ConfigException  # noqa: PLC0415 - optional
        except ImportError:
            raise ApiError("the Kubernetes client is missing: pip install 'fencepost[kubernetes]'") from None
        async with self._loading:
            if self._clock.mono_s() < self._reload_at_s:
                return
            try:
                async with asyncio.timeout(_REQUEST_TIMEOUT_S):
                    await self._load_credentials()
            except Exception as error:  # noqa: BLE001 - the library raises arbitrary errors on a malformed file
                is_safe = isinstance(error, ConfigException | OSError)  # other messages may quote the file's secrets
                why = (is_safe and _redact_entries(str(error))) or f"invalid configuration ({type(error).__name__})"
                source = self._settings.kubeconfig or self._settings.service_account_dir
                raise ApiError(f"cannot load Kubernetes credentials from {source}: {why}") from None
            self._reload_at_s = self._clock.mono_s() + _RELOAD_S

    async def _load_credentials(self) -> None:
        """Read the server's address and the token, and replace the connection pool if a certificate has changed."""
        from kubernetes_asyncio import client, config  # noqa: PLC0415 - optional

        settings, loaded = self._settings, client.Configuration()
        if settings.kubeconfig is None:
            token, ca = (str(settings.service_account_dir / name) for name in ("token", "ca.crt"))
            config.load_incluster_config(loaded, token_filename=token, cert_filename=ca, environ=self._environ)
        else:
            settings.kubeconfig.stat()  # the library would treat a missing file as an empty configuration
            logging.getLogger(config.kube_config.__name__).addFilter(_redact_log_record)
            await config.load_kube_config(str(settings.kubeconfig), settings.context, loaded, persist_config=False)
        if not loaded.host.startswith("https://"):
            raise config.ConfigException("the cluster's server must be an https:// URL")
        loaded.trust_env = False  # ignore ambient proxies and .netrc; a kubeconfig can set proxy-url
        loaded.disable_strict_ssl_verification = True  # it would reject cluster CAs without key identifiers
        self._host, self._authorization = loaded.host, loaded.api_key.get("BearerToken", "").strip()
        tls_files = [Path(name).read_bytes() for name in (loaded.ssl_ca_cert, loaded.cert_file) if name]  # noqa: ASYNC240 - small files
        if self._client is None or tls_files != self._tls_files:
            previous, limit = self._client, _CONNECTIONS + len(settings.allow)
            self._client, self._tls_files = client.rest.RESTClientObject(loaded, maxsize=limit), tls_files
            if previous is not None:
                await previous.close()


def _pods_path(namespace: str) -> str:
    return f"/api/v1/namespaces/{namespace}/pods"


def _pod_path(pod: Pod) -> str:
    return f"{_pods_path(pod.metadata.namespace)}/{pod.metadata.name}"


def _redact_entries(message: str) -> str:
    """Return a message of the library without the kubeconfig entries that it quotes."""
    return _QUOTED_ENTRY.sub("[redacted entry]", message)


def _redact_log_record(record: logging.LogRecord) -> bool:
    """Remove kubeconfig entries from a log record in place, and return True so that it is still logged."""
    record.msg, record.args = _redact_entries(record.getMessage()), ()
    return True


class _WatchEvent(Resource, frozen=True):
    type: str
    object: msgspec.Raw


class _Bookmark(Resource, frozen=True):
    metadata: Metadata


def _decode_event(line: bytes) -> tuple[str, Pod]:
    """Return a watch event's type and pod; a bookmark has only a version. Raises ApiError for an ERROR event."""
    event = msgspec.json.decode(line, type=_WatchEvent)
    if event.type == "ERROR":
        failure = msgspec.json.decode(event.object, type=_Failure)
        raise ApiError(f"the Kubernetes watch failed: {failure.message}", failure.code)
    if event.type == "BOOKMARK":
        return event.type, Pod(msgspec.json.decode(event.object, type=_Bookmark).metadata)
    return event.type, msgspec.json.decode(event.object, type=Pod)
