"""Record that a renewal was not charged, so that a rerun of its job charges it. The job's error has the arguments."""

import argparse
import asyncio

from sqlalchemy.exc import NoResultFound

from subscriptions.models import OPEN, Session, engine, lock_renewal


async def confirm_unpaid(reference: str, version: int) -> None:
    """Raises ValueError if the row has changed since that version, or holds the provider's answer."""
    async with Session.begin() as session:
        row = await lock_renewal(session, reference)
        if row.version != version:
            raise ValueError(f"{reference} has changed; check its job and the provider's records again")
        is_doubtful = row.state in OPEN or row.resolution
        if row.charge_id or not is_doubtful:
            raise ValueError(f"{reference} is {row.state}, so there is nothing to confirm")
        row.resolution = None
        row.queue()


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("reference")
    parser.add_argument("version", type=int)
    arguments = parser.parse_args()
    try:
        await confirm_unpaid(arguments.reference, arguments.version)
    except NoResultFound:
        parser.error(f"there is no renewal {arguments.reference}; copy the command from the job's error")
    except ValueError as error:
        parser.error(str(error))
    finally:
        await engine.dispose()


if __name__ == "__main__":
    asyncio.run(main())
