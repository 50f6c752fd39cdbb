"""Tasks that the workers of every release can run, also on Python 3.11. Tests copy this file to `shop.py`."""

import time
from pathlib import Path

import fencepost


def record(name, line):
    with Path(f"{name}.log").open("a") as file:
        file.write(f"{line}\n")


@fencepost.task("shop.charge")
def charge(_run, order: int):
    record("charges", order)
    if order < 0:
        raise ValueError("declined")


@fencepost.task("shop.tick")
async def tick(run):
    record("ticks", run.instant.strftime("%Y-%m-%dT%H:%M:%SZ"))


def render(_run, name: str):
    """Run for as long as the file `NAME.running` exists."""
    record(name, "started")
    while Path(f"{name}.running").exists():
        time.sleep(0.05)
    return "rendered"


if hasattr(fencepost, "Client"):  # release 0.1.0 has no isolation
    render = fencepost.task("shop.render", isolation="process")(render)
