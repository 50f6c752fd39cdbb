"""Close a renewal that the provider has charged, but whose row does not show it, as after a restore of the database."""

import argparse
import asyncio

import httpx
from sqlalchemy.exc import NoResultFound

from subscriptions.lookup import find_payment
from subscriptions.models import Renewal, Session, State, close_renewal, engine, lock_renewal


async def confirm_paid(reference: str) -> None:
    """Also plans the next period, which an UPDATE by hand would omit. Raises ValueError unless the provider agrees."""
    async with Session() as session:
        row = await session.get_one(Renewal, reference)
    charge = await find_payment(row)
    if charge is None:
        raise ValueError(f"the provider does not list exactly one successful charge of {row.cents} cents for it")
    async with Session.begin() as session:
        row = await lock_renewal(session, reference)
        row.charge_id = charge.id
        await close_renewal(session, row, State.PAID)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("reference")
    reference = parser.parse_args().reference
    try:
        await confirm_paid(reference)
    except NoResultFound:
        parser.error(f"there is no renewal {reference}; confirm the customer's earlier periods first")
    except (ValueError, httpx.HTTPError) as error:
        parser.error(f"cannot confirm {reference}: {error}; check the provider's records")
    finally:
        await engine.dispose()


if __name__ == "__main__":
    asyncio.run(main())
