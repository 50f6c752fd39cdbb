"""Sets up a worker's engine for remote jobs."""

from fencepost.config.files import WorkerConfig
from fencepost.worker.engine.http.remote import PollSettings, RemoteEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.ports import Clock


def open_remote_engine(config: WorkerConfig, secrets: SecretFiles, clock: Clock) -> RemoteEngine:
    """Return the engine, which is an async context manager."""
    polling = PollSettings(missing_s=config.timing.engine_missing_s, silent_s=config.timing.engine_silent_s)
    return RemoteEngine(secrets, networks=config.networks, proxy=config.proxy, clock=clock, polling=polling)
