"""A local copy of the pods of all workers, maintained with one watch per Kubernetes namespace."""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from http import HTTPStatus
from typing import Final

from msgspec.structs import replace

from fencepost.backoff import doubling_delays
from fencepost.log import get_logger
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.manifest import attempt_of
from fencepost.worker.engine.pods.model import WORKER_LABEL, AttemptKey, Pod
from fencepost.worker.engine.pods.status_text import is_waiting_silently

_FIRST_DELAY_S: Final = 0.1
_MAX_DELAY_S: Final = 5.0

_log = get_logger("worker.pods")


def retry_delays() -> Iterator[float]:
    """Return the delays between tries of a Kubernetes request."""
    return doubling_delays(_FIRST_DELAY_S, _MAX_DELAY_S)


class PodCache:
    """The last known state of each attempt's pod. It may lag, so a missing entry does not prove deletion."""

    def __init__(
        self, api: PodApi, worker: str, namespaces: Iterable[str], changed: Callable[[AttemptKey], None]
    ) -> None:
        """`worker` is this ledger's label. `changed` is called for each updated or removed entry."""
        self.pods: dict[AttemptKey, Pod] = {}
        self.namespaces = frozenset(namespaces)
        self._api, self._worker, self._changed = api, worker, changed
        self._failures = dict.fromkeys(self.namespaces, "the Kubernetes API has not responded yet")

    def is_own(self, pod: Pod) -> bool:
        """Return whether a pod was created from this worker's ledger."""
        return pod.metadata.labels.get(WORKER_LABEL) == self._worker

    def is_synced(self, namespace: str) -> bool:
        """Return whether a namespace was listed and its watch has not failed since."""
        return namespace in self.namespaces and namespace not in self._failures

    def require_synced(self, *namespaces: str) -> None:
        """Raise ApiError with the cause if the watch of any of these namespaces is down."""
        for namespace in namespaces:
            if namespace in self._failures:
                raise ApiError(self._failures[namespace])

    def explain_wait(self, key: AttemptKey, cause: str) -> None:
        """Set a pod's `wait_cause`, which its later versions keep for as long as it waits."""
        pod = self.pods.get(key)
        if pod is not None and pod.wait_cause != cause and is_waiting_silently(pod):
            self._store(replace(pod, wait_cause=cause), exists=True)

    def mark_node_out_of_service(self, key: AttemptKey) -> None:
        """Set a pod's `is_node_out_of_service`, which its later versions keep."""
        if (pod := self.pods.get(key)) is not None:
            self._store(replace(pod, is_node_out_of_service=True), exists=True)

    async def follow(self, namespace: str) -> None:
        """List and watch a namespace until cancelled, listing again after any failure or an expired watch."""
        delays = retry_delays()
        while True:
            try:
                version = await self._relist(namespace)
                while True:
                    async for event, pod in self._api.watch(namespace, WORKER_LABEL, version):
                        version, delays = pod.metadata.resource_version, retry_delays()
                        self._store(pod, exists=event != "DELETED")
                    await asyncio.sleep(_FIRST_DELAY_S)  # in case a proxy closes every watch at once
            except ApiError as error:
                if error.status != HTTPStatus.GONE and self._failures.get(namespace) != str(error):
                    _log.warning("pod_watch_failed", namespace=namespace, why=str(error))
                self._failures[namespace] = str(error)
            await asyncio.sleep(next(delays))

    async def _relist(self, namespace: str) -> str:
        """Replace a namespace's entries, mark it as synced and return the version to watch from."""
        listed, version = await self._api.list_pods(namespace, WORKER_LABEL)
        for pod in [each for each in self.pods.values() if each.metadata.namespace == namespace]:
            self._store(pod, exists=False)
        for pod in listed:
            self._store(pod, exists=True)
        self._failures.pop(namespace, None)
        return version

    def _store(self, pod: Pod, *, exists: bool) -> None:
        """Update or remove a pod's entry and announce the change. Bookmarks and unrelated pods are ignored."""
        key = attempt_of(pod)
        if key is None:
            return
        previous = self.pods.get(key)
        if previous is not None and self.is_own(previous) and not self.is_own(pod):
            return  # an attempt has one creator, so this is not its pod
        if exists:
            if previous is not None and previous.wait_cause and not pod.wait_cause and is_waiting_silently(pod):
                pod = replace(pod, wait_cause=previous.wait_cause)
            if previous is not None and previous.is_node_out_of_service and previous.execution_id == pod.execution_id:
                pod = replace(pod, is_node_out_of_service=True)
            self.pods[key] = pod
        else:
            self.pods.pop(key, None)
        self._changed(key)
