"""Finds the `out-of-service` taint on the nodes of unconfirmed pods. It is evidence only: anyone can set it."""

import asyncio
from collections import defaultdict
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.cache import PodCache
from fencepost.worker.engine.pods.evidence import Unproven, assess
from fencepost.worker.engine.pods.model import AttemptKey

_INTERVAL_S: Final = 5.0
_REJECTED_S: Final = 300.0

_log = get_logger("worker.pods")


class NodeMonitor:
    """Sets `is_node_out_of_service` on cached pods. It reads a node only if a pod on it is `Unproven`."""

    def __init__(self, api: PodApi, cache: PodCache) -> None:
        self._api, self._cache = api, cache
        self._was_rejected = False

    async def run(self) -> None:
        """Call `step` periodically until cancelled, and rarely while the worker may not read nodes."""
        while True:
            await asyncio.sleep(_INTERVAL_S)
            try:
                await self.step()
            except ApiError as error:
                if error.is_rejection:
                    if not self._was_rejected:
                        _log.warning("pod_nodes_unreadable", why=str(error))
                    self._was_rejected = True
                    await asyncio.sleep(_REJECTED_S)

    async def step(self) -> None:
        """Read the node of each pod whose state proves nothing, once per node. Raises ApiError."""
        by_node = defaultdict[str, list[AttemptKey]](list)
        for key, pod in self._cache.pods.items():
            if not pod.is_node_out_of_service and isinstance(assess(pod), Unproven):
                by_node[pod.spec.node_name].append(key)
        for name, keys in by_node.items():
            node = await self._api.get_node(name)
            if node is not None and node.is_out_of_service:
                for key in keys:
                    self._cache.mark_node_out_of_service(key)
