"""Tasks that store their results. Each waits for a file in the worker's directory, and records its calls there."""

import os
import time
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

from fencepost import task


@dataclass
class Cart:
    total: Decimal


@dataclass
class SoldOut:
    total: Decimal


def _add(name: str) -> Cart | SoldOut:
    with Path(f"{name}.calls").open("a") as calls:
        print(os.getpid(), file=calls)
    while not Path("go").exists():
        time.sleep(0.01)
    return SoldOut(Decimal("31337.50"))


@task("cart.plain", store_result=True)
def plain() -> Cart | SoldOut:
    return _add("plain")


@task("cart.isolated", store_result=True, isolation="process")
def isolated() -> Cart | SoldOut:
    return _add("isolated")
