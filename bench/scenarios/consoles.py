"""Console overhead: throughput with and without ten viewers of the live overview page."""

import http.client
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from bench.support import product, runners
from bench.support.budget import remaining_s, repeat
from bench.support.figures import ratio, spread
from bench.support.jobs import STEP_S, Steady
from bench.support.processes import Failed
from bench.support.table import print_line, table
from fencepost.config.console_file import load_console

VIEWERS: Final = 10
TARGET: Final = "at least 0.95 x"
FORM_HEADERS: Final = {"Content-Type": "application/x-www-form-urlencoded", "Sec-Fetch-Site": "same-origin"}


def run(folder: Path, rounds: int, jobs_per_s: int) -> None:
    """Start a cluster and console; print throughput and CPU cost at `jobs_per_s` without and with open pages."""
    by_viewers: dict[bool, list[Steady]] = {False: [], True: []}
    with runners.running(folder / "consoles") as voters:
        cluster = product.Product(voters, slots=1_000, worker=product.STUB_WORKER)
        voters.processes.start(
            "console", [sys.executable, "-m", "fencepost", "console", "--config", str(voters.cluster / "console.toml")]
        )
        cluster.steady(jobs_per_s, STEP_S)  # warm-up

        def run_round() -> None:
            """Record one steady-load measurement without console pages open and one with them."""
            by_viewers[False].append(cluster.steady(jobs_per_s, STEP_S))
            with _open_pages(voters):
                by_viewers[True].append(cluster.steady(jobs_per_s, STEP_S))

        repeat(run_round, rounds, remaining_s)
    baseline, with_viewers = by_viewers[False], by_viewers[True]

    def row(label: str, name: str) -> list[str]:
        """Return a table row of process `name`'s CPU time per job without and with open pages."""
        pair = [[result.cpu_ms[name] for result in results] for results in (baseline, with_viewers)]
        return [label, *(spread(each, 2) for each in pair), ratio(pair[1], pair[0]), ""]

    rates = [[result.jobs_per_s for result in results] for results in (baseline, with_viewers)]
    print_line(f"\n{len(baseline)} rounds; {jobs_per_s} jobs are due each second.\n")
    table(
        ["metric", "no viewers", f"{VIEWERS} viewers", "ratio", "target"],
        [
            ["jobs/s", *(spread(each, 0) for each in rates), ratio(rates[1], rates[0]), TARGET],
            row("CPU ms per job: owner", "owner"),
            row("CPU ms per job: a follower", "follower 1"),
        ],
    )


@contextmanager
def _open_pages(voters: runners.Runners) -> Iterator[None]:
    """Sign in `VIEWERS` sessions and drain their event streams in threads during the block; may raise `Failed`."""
    listen = load_console(voters.cluster / "console.toml").listen
    token = (voters.cluster / "credentials" / "operator.token").read_text(encoding="ascii").strip()
    with ExitStack() as stack:
        for _ in range(VIEWERS):
            voters.processes.wait_for("the console to start", lambda: _is_serving(listen.host, listen.port))
            connection = http.client.HTTPConnection(listen.host, listen.port, timeout=60)
            stack.callback(connection.close)
            connection.request("POST", "/sign-in", urlencode({"token": token}), FORM_HEADERS)
            response = connection.getresponse()
            response.read()
            cookie = response.headers.get("Set-Cookie", "").partition(";")[0]
            if not cookie:
                raise Failed("console sign-in failed")
            connection.request("GET", "/?live=1", headers={"Cookie": cookie})
            stream = connection.getresponse()
            if stream.headers.get("Content-Type") != "text/event-stream":
                raise Failed("the console did not return an event stream")
            threading.Thread(target=_drain_stream, args=(stream,), daemon=True).start()
        yield


def _is_serving(host: str, port: int) -> bool:
    """Whether `GET /` returns 200; False on a connection error."""
    with suppress(OSError):
        connection = http.client.HTTPConnection(host, port, timeout=5)
        connection.request("GET", "/")
        return connection.getresponse().status == http.HTTPStatus.OK
    return False


def _drain_stream(stream: http.client.HTTPResponse) -> None:
    """Discard an event stream until it closes."""
    with suppress(OSError, ValueError, AttributeError, http.client.HTTPException):
        while stream.read1(1 << 16):
            pass
