"""Delays the conversion of a 0.0.1 ledger until the voters are known to be migrated. Conversion cannot be undone."""

import asyncio
from contextlib import suppress
from http import HTTPStatus

from fencepost.backoff import doubling_delays
from fencepost.cluster.ports import Clock
from fencepost.config.files import WorkerConfig
from fencepost.log import get_logger
from fencepost.manual import cite
from fencepost.process.certificates import open_admission
from fencepost.process.shutdown import on_signal
from fencepost.worker.admission.client import RequestFailed
from fencepost.worker.errors import Unfit
from fencepost.worker.ledger.lineage import Lineage
from fencepost.worker.protocol import VERSION, Outputs

_log = get_logger("fencepost.worker")


async def await_migrated_voters(config: WorkerConfig, lineage: Lineage, clock: Clock) -> bool:
    """Wait until an owner of the ledger's cluster answers; return False if SIGTERM or SIGINT comes first.

    Installs handlers for both signals and leaves them in place.

    Both releases call their protocol version 1. The probe is an empty `POST /v1/outputs`, which changes nothing and
    which release 0.0.1 has no route for.

    Raises:
        Unfit: a voter runs release 0.0.1.
    """
    stopped = asyncio.Event()
    on_signal(stopped.set)
    probe = Outputs(VERSION, 0, [], lineage.cluster_id, lineage.generation)
    delays = doubling_delays(config.timing.backoff_first_s, config.timing.backoff_most_s)
    async with open_admission(config, "", clock) as admission:
        while not stopped.is_set():
            try:
                await admission.outputs(probe)
                break
            except RequestFailed as error:
                if error.status == HTTPStatus.NOT_FOUND:
                    raise Unfit(
                        "the voters run release 0.0.1 (HTTP 404 for /v1/outputs): run `fencepost migrate DIR` on them"
                        f" first. The ledger in {config.data_dir} is unchanged, so the old worker can still use it"
                        f" (see {cite('docs/operate/upgrade-from-0.0.1.md')})"
                    ) from error
                _log.warning("waiting for an owner before converting the ledger", why=str(error))
            with suppress(TimeoutError):
                await asyncio.wait_for(stopped.wait(), next(delays))
    return not stopped.is_set()
