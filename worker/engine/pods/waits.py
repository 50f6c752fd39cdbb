"""Explains waits that a pod's status shows only as `ContainerCreating`, such as a volume that cannot be mounted."""

import asyncio
from math import inf
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.cache import PodCache
from fencepost.worker.engine.pods.model import AttemptKey, Event
from fencepost.worker.engine.pods.status_text import describe_wait, is_waiting_silently
from fencepost.worker.ports import Clock

_INTERVAL_S: Final = 1.0
_ROUTINE_S: Final = 5.0
_LONG_S: Final = 30.0
_REJECTED_S: Final = 300.0

_log = get_logger("worker.pods")


class WaitMonitor:
    """Gives the cached pods of one Kubernetes namespace a `wait_cause`. One listing of Events serves all of them."""

    def __init__(self, api: PodApi, cache: PodCache, clock: Clock, namespace: str) -> None:
        self._api, self._cache, self._clock, self._namespace = api, cache, clock, namespace
        self._since_s: dict[AttemptKey, float] = {}
        self._warnings: dict[str, Event] = {}
        self._listed_s = self._rejected_s = -inf

    async def run(self) -> None:
        """Call `step` periodically until cancelled."""
        while True:
            await asyncio.sleep(_INTERVAL_S)
            await self.step()

    async def step(self) -> None:
        """Explain each wait by the pod's latest warning, or point to `kubectl describe` once it is long."""
        now_s = self._clock.mono_s()
        pods = {
            key: pod
            for key, pod in self._cache.pods.items()
            if pod.metadata.namespace == self._namespace and is_waiting_silently(pod)
        }
        self._since_s = {key: self._since_s.get(key, now_s) for key in pods}
        waited_s = {key: now_s - since_s for key, since_s in self._since_s.items() if now_s - since_s >= _ROUTINE_S}
        if not waited_s or not self._cache.is_synced(self._namespace):
            return
        interval_s = _ROUTINE_S if min(waited_s.values()) < _LONG_S else _LONG_S
        if now_s - self._listed_s >= interval_s and now_s - self._rejected_s >= _REJECTED_S:
            await self._list_warnings({pod.metadata.uid for pod in pods.values()})
        for key, seconds in waited_s.items():
            warning = self._warnings.get(pods[key].metadata.uid)
            if warning is not None or seconds >= _LONG_S:
                self._cache.explain_wait(key, describe_wait(pods[key], warning, _LONG_S))

    async def _list_warnings(self, uids: set[str]) -> None:
        """Keep the latest warning about each of these pods since it was scheduled."""
        self._listed_s = self._clock.mono_s()
        try:
            events = await self._api.list_warnings(self._namespace)
        except ApiError as error:
            if error.is_rejection:
                if self._rejected_s == -inf:
                    _log.warning("pod_events_unreadable", namespace=self._namespace, why=str(error))
                self._rejected_s = self._listed_s
            return
        self._warnings = {uid: event for uid, event in self._warnings.items() if uid in uids}
        for event in sorted(events, key=lambda each: each.last_timestamp or each.event_time or ""):
            if event.involved_object.uid in uids and event.reason != "FailedScheduling":
                self._warnings[event.involved_object.uid] = event
