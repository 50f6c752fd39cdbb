"""Compare-and-set throughput and latency, alternating between Fencepost and etcd."""

import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Final

import msgspec

from bench.peers import etcd
from bench.support import voters
from bench.support.figures import Load, Measurement, Shape, spread
from bench.support.member import leader_of
from bench.support.processes import ENVIRON, Failed
from bench.support.table import print_line, table

SHAPES: Final = (Shape(64, 1), Shape(8, 100), Shape(1, 1))
SATURATED_CPU: Final = 0.85
"""Above this share of a core, the client may be the bottleneck."""

INSIDE: Final = "fencepost, clients inside the leader"
HTTP: Final = "fencepost, over one HTTP hop"
ETCD: Final = "etcd, over its JSON gateway"

Driver = Callable[[Load], Measurement]


def run(folder: Path, repeats: int, warm_s: float, window_s: float, *, with_etcd: bool) -> None:
    """Start benchmark voters, and optionally etcd; print compare-and-set rates and latencies for each of `SHAPES`.

    The systems alternate for `repeats` rounds. The voters are loaded both in process and over HTTP.
    """
    with ExitStack() as stack:
        ours = stack.enter_context(voters.running(folder / "voters"))
        drivers: dict[str, Driver] = {
            INSIDE: ours.load_inside,
            HTTP: lambda load: over_http(ours.ports[leader_of(ours)], ours.token, load),
        }
        if with_etcd:
            theirs = stack.enter_context(etcd.running(folder / "etcd"))
            drivers[ETCD] = lambda load: over_http(theirs.ports[leader_of(theirs)], "etcd", load)
        for shape in SHAPES:
            load = Load(shape, warm_s, window_s)
            results: dict[str, list[Measurement]] = {name: [] for name in drivers}
            for _ in range(repeats):
                for name, driver in drivers.items():
                    results[name].append(driver(load))
            _print_results(shape, results)


def over_http(port: int, token: str, load: Load) -> Measurement:
    """Run the load's clients in a subprocess and return their measurements. `token` is a bearer token, or `etcd`."""
    argv = [sys.executable, "-m", "bench.support.load_client", str(port), token, msgspec.json.encode(load).decode()]
    timeout_s = load.warm_s + load.window_s + 60
    process = subprocess.run(argv, capture_output=True, text=True, env=ENVIRON, timeout=timeout_s, check=False)
    if process.returncode != 0:
        raise Failed(f"the client process failed: {process.stderr[-800:]}")
    return msgspec.json.decode(process.stdout, type=Measurement)


def _print_results(shape: Shape, results: Mapping[str, list[Measurement]]) -> None:
    """Print each system's throughput and latency, the ratios to etcd, and a note if a client was saturated."""
    rows = [
        [
            name,
            spread([each.ops_per_s for each in rounds]),
            spread([each.p50_ms for each in rounds], 2),
            spread([each.p99_ms for each in rounds], 2),
            spread([100 * each.client_cpu for each in rounds]),
            str(sum(each.refused for each in rounds)),
        ]
        for name, rounds in results.items()
    ]
    print_line(f"\n### {shape}: {shape.clients} closed-loop clients, {shape.ops} compare-and-set in a command\n")
    table(["system", "ops/s", "p50 ms", "p99 ms", "client CPU % of a core", "refused"], rows)
    if ETCD in results:
        print_line("")
        table(
            ["median per-round ratio to etcd", "ops/s", "p50", "p99"],
            [_ratios(name, results[name], results[ETCD]) for name in (INSIDE, HTTP)],
        )
    for name in (HTTP, ETCD):
        if any(each.client_cpu > SATURATED_CPU for each in results.get(name, [])):
            print_line(
                f"\nNote: the client of `{name}` used over {SATURATED_CPU:.0%} of a core and may be the bottleneck."
            )


def _ratios(name: str, ours: list[Measurement], theirs: list[Measurement]) -> list[str]:
    """Return a table row of the median per-round ratios of throughput, p50 and p99."""
    pairs = list(zip(ours, theirs, strict=True))
    return [
        name,
        f"{median(a.ops_per_s / b.ops_per_s for a, b in pairs if b.ops_per_s):.2f} x",
        f"{median(a.p50_ms / b.p50_ms for a, b in pairs):.2f} x",
        f"{median(a.p99_ms / b.p99_ms for a, b in pairs):.2f} x",
    ]
