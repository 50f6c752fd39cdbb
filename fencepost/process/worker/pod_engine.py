"""Sets up the pod engine of a worker that has a `[kubernetes]` table."""

import os
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path

from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.engine import PodEngine
from fencepost.worker.engine.pods.settings import KubernetesSettings
from fencepost.worker.ports import Clock


async def check_kubernetes_client(settings: KubernetesSettings, clock: Clock) -> None:
    """Raise Unfit if the client library is missing or the credentials cannot be loaded. The server may be down."""
    api = PodApi(settings, os.environ, clock)
    try:
        await api.refresh_credentials()
    except ApiError as error:
        raise Unfit(f"[kubernetes]: {error}") from None
    finally:
        await api.close()


def open_pod_engine(
    config: WorkerConfig, ledger_id: str, data_dir: Path, clock: Clock
) -> AbstractAsyncContextManager[PodEngine | None]:
    """Return a context manager for the worker's pod engine, which yields None if Kubernetes is not configured."""
    settings = config.kubernetes
    if settings is None:
        return nullcontext()
    api = PodApi(settings, os.environ, clock)
    return PodEngine(api, settings.allow, ledger_id=ledger_id, data_dir=data_dir, clock=clock, timing=config.timing)
