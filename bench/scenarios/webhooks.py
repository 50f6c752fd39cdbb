"""Webhook throughput against plain aiohttp and end to end, and the effect of one dead endpoint."""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from ipaddress import ip_network
from pathlib import Path
from statistics import fmean
from typing import Final
from urllib.request import urlopen

import aiohttp

from bench.support import product
from bench.support.figures import quantile, ratio, spread
from bench.support.processes import Processes, free_ports
from bench.support.table import print_line, table
from fencepost.process.system import SystemClock
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.http.webhook import WebhookEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import Binding, Claim, Endpoint, WebhookTarget

CONCURRENCY: Final = 20
LOOPBACK: Final = ip_network("127.0.0.0/8")
WORKER: Final = ("-m", "fencepost", "worker", "--config")
WORKER_SETTINGS: Final = f'\nnetworks = ["{LOOPBACK}"]'
TARGET: Final = 'webhook = { endpoint = "hook" }'
ENDPOINTS: Final = 100
PERIOD_S: Final = 2
STARTUP_S: Final = 5.0


def run(folder: Path, rounds: int, deliveries: int, slots: int, latency_window_s: int) -> None:
    """Start a receiver and clusters; print delivery rates, and healthy endpoints' latency while another is dead."""
    with _running_receiver(folder) as url:
        theirs, ours = asyncio.run(_compare_rates(url, rounds, deliveries))
        with product.running(folder / "webhooks", slots, WORKER, WORKER_SETTINGS, TARGET) as system:
            system.apply([endpoint("hook", url, slots)])
            end_to_end = [deliveries / system.burst_s(deliveries) for _ in range(rounds)]
        baseline, degraded = _measure_latencies(folder / "late", url, slots, latency_window_s)
    table(
        ["webhooks", "per second", "ratio to aiohttp"],
        [
            [f"aiohttp, {CONCURRENCY} at once: reused connections, unsigned", spread(theirs), ""],
            [f"the engine alone, {CONCURRENCY} at once: a connection each", spread(ours), ratio(ours, theirs)],
            [f"end to end, {deliveries:,} due at once, {slots} slots", spread(end_to_end), ratio(end_to_end, theirs)],
        ],
    )
    print_line("")
    table(
        [
            f"{ENDPOINTS} endpoints, each due every {PERIOD_S} s",
            "latency in ms, p50",
            "p99",
            "mean",
            "webhooks",
            "target",
        ],
        [
            [
                name,
                f"{quantile(delays_ms, 0.5):,.0f}",
                f"{quantile(delays_ms, 0.99):,.0f}",
                f"{fmean(delays_ms):,.0f}",
                f"{len(delays_ms):,}",
                target,
            ]
            for name, delays_ms, target in (
                ("none dead", baseline, ""),
                (
                    "one dead, measured on the others",
                    degraded,
                    f"mean at most 1.1 x: {fmean(degraded) / fmean(baseline):.2f} x",
                ),
            )
        ],
    )


def endpoint(name: str, url: str, concurrency: int) -> str:
    """Return the TOML table of an endpoint in namespace `bench`, with no signing and a 10 s timeout."""
    settings = f'sign_with = []\ntimeout = "10s"\nplaces = {concurrency}'
    return f'[[endpoint]]\nnamespace = "bench"\nname = "{name}"\nurl = "{url}"\n{settings}\n'


def _measure_latencies(folder: Path, url: str, slots: int, latency_window_s: int) -> tuple[list[float], list[float]]:
    """Start a cluster that sends webhooks; return the latencies in ms before and after making one endpoint hang."""
    with product.running(folder, slots, WORKER, WORKER_SETTINGS) as system:
        names = [f"e{n}" for n in range(ENDPOINTS)]
        system.apply([endpoint(name, f"{url}/{name}", 10) for name in names])
        when = f'every = "{PERIOD_S}s"'
        system.apply([product.schedule(name, when, f'webhook = {{ endpoint = "{name}" }}') for name in names])
        time.sleep(STARTUP_S)
        _take_latencies(url)
        time.sleep(latency_window_s)
        baseline = _take_latencies(url, "?dead=/e0")
        time.sleep(latency_window_s)
        return baseline, _take_latencies(url)


def _take_latencies(url: str, query: str = "") -> list[float]:
    """Fetch and clear the delivery latencies, in milliseconds, that the receiver has recorded.

    A `query` of `?dead=PATH` also makes later deliveries to that path hang.
    """
    with urlopen(f"{url}/late{query}") as response:  # noqa: S310 - our own process
        latencies_ms: list[float] = json.load(response)
    return latencies_ms


@contextmanager
def _running_receiver(folder: Path) -> Iterator[str]:
    """Run a webhook receiver in a subprocess for the duration of the block, and yield its URL."""
    receiver_folder = folder / "hook"
    receiver_folder.mkdir()
    processes, (port,) = Processes(receiver_folder), free_ports(1)
    processes.start("hook", [sys.executable, "-m", "bench.support.webhook_receiver", str(port)])
    try:
        processes.wait_for("the endpoint to listen", lambda: _is_listening(f"http://127.0.0.1:{port}"))
        yield f"http://127.0.0.1:{port}"
    finally:
        processes.stop()


def _is_listening(url: str) -> bool:
    """Return whether the receiver responds; the probe clears its recorded latencies."""
    try:
        _take_latencies(url)
    except OSError:
        return False
    return True


async def _compare_rates(url: str, rounds: int, deliveries: int) -> tuple[list[float], list[float]]:
    """Alternate between aiohttp and the engine; return their rates per round, in that order."""
    ours, theirs = [], []
    async with (
        aiohttp.ClientSession() as session,
        WebhookEngine(SecretFiles(Path()), networks=[LOOPBACK], clock=SystemClock()) as engine,
    ):
        for round_number in range(rounds):
            theirs.append(await _deliveries_per_s(deliveries, lambda _: _send_with_aiohttp(session, url)))
            ours.append(await _deliveries_per_s(deliveries, partial(_send_with_engine, engine, url, round_number)))
    return theirs, ours


async def _deliveries_per_s(deliveries: int, deliver: Callable[[int], Awaitable[None]]) -> float:
    """Await `deliver(n)` for each delivery number, `CONCURRENCY` at a time, and return the rate."""
    semaphore = asyncio.Semaphore(CONCURRENCY)

    async def run_limited(number: int) -> None:
        """Await `deliver(number)` while holding the semaphore."""
        async with semaphore:
            await deliver(number)

    start_s = time.perf_counter()
    await asyncio.gather(*(run_limited(number) for number in range(deliveries)))
    return deliveries / (time.perf_counter() - start_s)


async def _send_with_aiohttp(session: aiohttp.ClientSession, url: str) -> None:
    """POST an empty JSON object and discard the response, as the baseline."""
    async with session.post(url, data=b"{}") as response:
        await response.read()


async def _send_with_engine(engine: WebhookEngine, url: str, round_number: int, number: int) -> None:
    """Deliver one webhook through the engine and assert success; `round_number` and `number` make the run ID unique."""
    run_id = f"{round_number}-{number}"
    binding = Binding("c", 1, "bench", "s", "o", run_id, 1, "n", 1, "w", "i", "l", "d", "default")
    claim = Claim(binding, "s", "2026-01-01T00:00:00Z", "k", WebhookTarget("hook"), 0, Endpoint(url, 10_000))
    outcome = await (await engine.submit(LaunchCapability(run_id, 1, 1, mint=MINT), claim)).observe()
    assert outcome.succeeded, outcome
