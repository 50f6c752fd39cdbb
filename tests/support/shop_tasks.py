"""Tasks that report what they received in their return value, so that any cluster shows it as evidence."""

from datetime import date
from decimal import Decimal

from fencepost import PermanentError, Run, task


@task("shop.charge")
def charge(run: Run, order: int, amount: Decimal = Decimal(1), day: date | None = None) -> object:
    return run.job_id, order, amount, day


@task("shop.flaky")
async def flaky(run: Run, failures: int) -> int:
    if run.attempt <= failures:
        raise ConnectionError("the gateway is down")
    return run.attempt


@task("shop.decline")
def decline(_run: Run) -> None:
    raise PermanentError("card declined")
