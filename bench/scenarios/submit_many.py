"""One `submit_many` from a client with default settings, against Procrastinate's `batch_defer`."""

from collections.abc import Callable, Collection
from functools import partial
from itertools import count
from pathlib import Path

from bench.peers import replicated
from bench.support import clients, runners
from bench.support.builds import Build
from bench.support.delays import THREE_ZONES
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons


def run(folder: Path, rounds: int, build: Build, jobs: int, peer_names: Collection[str]) -> None:
    """Print the time that both take to store jobs in empty tables, with the delays of three zones."""
    folders = (folder / f"submit-many{n}" for n in count())
    measurements: dict[str, Callable[[], float]] = {"Fencepost": lambda: _submit_s(next(folders), build, jobs)}
    with replicated.running(next(folders), {"procrastinate"}.intersection(peer_names)) as peers:
        if peers is not None:
            measurements["Procrastinate"] = partial(peers.batch_defer_s, jobs, THREE_ZONES)
        results = alternate(rounds, measurements)
    row = Comparison(f"{jobs:,} jobs, s", results["Fencepost"], results.get("Procrastinate", []), at_most(6), digits=2)
    print_comparisons("Fencepost", "Procrastinate", [row])


def _submit_s(folder: Path, build: Build, jobs: int) -> float:
    with runners.running(folder, runners.Setup(build, tls=True, delayed=True)) as voters:
        assert voters.delays is not None
        with voters.delays.applied(THREE_ZONES):
            timing = clients.submit(voters.default_client(), clients.Submission(jobs))
        voters.processes.kill(*voters.ports)
    return timing.elapsed_s
