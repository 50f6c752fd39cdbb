"""Console overhead: throughput with and without ten viewers of the live overview page."""

import http.client
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from bench.scenarios.path import left_s, repeat
from bench.support import product, runners
from bench.support.figures import ratio, spread
from bench.support.jobs import STEP_S, Steady
from bench.support.processes import Failed
from bench.support.table import print_line, table
from fencepost.config.console_file import load_console

VIEWERS: Final = 10
TARGET: Final = "at least 0.95 x"
FORM: Final = {"Content-Type": "application/x-www-form-urlencoded", "Sec-Fetch-Site": "same-origin"}


def run(folder: Path, rounds: int, each_second: int) -> None:
    """Measure one steady load alternately without and with viewers, and print the table."""
    by_viewers: dict[bool, list[Steady]] = {False: [], True: []}
    with runners.running(folder / "consoles") as voters:
        cluster = product.Product(voters, slots=1_000, worker=product.NOOP)
        voters.processes.start(
            "console", [sys.executable, "-m", "fencepost", "console", "--config", str(voters.cluster / "console.toml")]
        )
        cluster.steady(each_second, STEP_S)  # warm-up

        def once() -> None:
            """Record one steady-load measurement without console pages open and one with them."""
            by_viewers[False].append(cluster.steady(each_second, STEP_S))
            with _open_pages(voters):
                by_viewers[True].append(cluster.steady(each_second, STEP_S))

        repeat(once, rounds, left_s)
    alone, watched = by_viewers[False], by_viewers[True]

    def row(what: str, name: str) -> list[str]:
        """Return a table row of process `name`'s CPU time per job without and with open pages."""
        pair = [[seen.cpu_ms[name] for seen in turns] for turns in (alone, watched)]
        return [what, *(spread(each, 2) for each in pair), ratio(pair[1], pair[0]), ""]

    rates = [[seen.jobs_per_s for seen in turns] for turns in (alone, watched)]
    print_line(f"\n{len(alone)} rounds; {each_second} jobs are due each second.\n")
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
    with ExitStack() as closing:
        for _ in range(VIEWERS):
            voters.processes.wait_for("the console to answer", lambda: _is_serving(listen.host, listen.port))
            page = http.client.HTTPConnection(listen.host, listen.port, timeout=60)
            closing.callback(page.close)
            page.request("POST", "/sign-in", urlencode({"token": token}), FORM)
            answer = page.getresponse()
            answer.read()
            cookie = answer.headers.get("Set-Cookie", "").partition(";")[0]
            if not cookie:
                raise Failed("console sign-in failed")
            page.request("GET", "/?live=1", headers={"Cookie": cookie})
            stream = page.getresponse()
            if stream.headers.get("Content-Type") != "text/event-stream":
                raise Failed("the console did not return an event stream")
            threading.Thread(target=_read, args=(stream,), daemon=True).start()
        yield


def _is_serving(host: str, port: int) -> bool:
    """Whether `GET /` returns 200; False on a connection error."""
    with suppress(OSError):
        connection = http.client.HTTPConnection(host, port, timeout=5)
        connection.request("GET", "/")
        return connection.getresponse().status == http.HTTPStatus.OK
    return False


def _read(stream: http.client.HTTPResponse) -> None:
    """Discard an event stream until it closes."""
    with suppress(OSError, ValueError, AttributeError, http.client.HTTPException):
        while stream.read1(1 << 16):
            pass
