"""The soak test's tasks. Each appends its job's name to the file `effects`, in the worker's directory."""

import asyncio
import time
from pathlib import Path

import fencepost


def record_effect(name):
    with Path("effects").open("a") as effects:
        effects.write(f"{name}\n")


@fencepost.task("pay", idempotent=False, required=True)
def pay(name: str, takes_s: float):
    time.sleep(takes_s / 2)
    record_effect(name)
    time.sleep(takes_s / 2)


@fencepost.task("report", idempotent=True, required=True)
def report(name: str, takes_s: float):
    time.sleep(takes_s)
    record_effect(name)


@fencepost.task("sync", idempotent=True, required=True)
async def sync(name: str, takes_s: float):
    await asyncio.sleep(takes_s)
    record_effect(name)


@fencepost.task("export", idempotent=True, required=True, isolation="process")
def export(name: str, takes_s: float):
    time.sleep(takes_s)
    record_effect(name)
