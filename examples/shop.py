"""A shop that charges each order once, after a period in which the customer can cancel it.

python shop.py work worker.toml
python shop.py order app.toml 42 --delay 5 --wait
python shop.py cancel app.toml 42
"""

import argparse
import asyncio
import sys
from contextlib import suppress
from pathlib import Path

import fencepost


@fencepost.task("billing.charge", idempotent=False)
def charge(run: fencepost.Run, order: int) -> None:
    """Append the charge to charges.log, which stands in for a payment provider."""
    with Path("charges.log").open("a") as log:
        log.write(f"order {order} {run.idempotency_key}\n")


async def work(config: str) -> None:
    """Run this module's task until interrupted."""
    async with fencepost.serving(config):
        await asyncio.Event().wait()


def place_order(client: fencepost.Client, order: int, delay_s: float, *, wait: bool) -> str:
    """Schedule the order's charge, unless it is already scheduled or done, and return its state."""
    job = client.submit("billing.charge", namespace="shop", id=f"Order-{order}", args={"order": order}, delay=delay_s)
    return (job.wait(timeout=delay_s + 60) if wait else job.status()).state


def cancel_order(client: fencepost.Client, order: int) -> str:
    """Cancel the order's charge and return its state."""
    return client.job(f"Order-{order}", namespace="shop").cancel().state


def main() -> None:
    """Run the command in the arguments and print the state of the charge."""
    parser = argparse.ArgumentParser(description="Charge each order once, after a delay.")
    parser.add_argument("command", choices=["work", "order", "cancel"])
    parser.add_argument("config", help="worker.toml for work, otherwise app.toml")
    parser.add_argument("order", type=int, nargs="?", default=1, help="order number")
    parser.add_argument("--delay", type=float, default=1800, help="seconds until the charge")
    parser.add_argument("--wait", action="store_true", help="wait for the charge")
    args = parser.parse_args()
    if args.command == "work":
        with suppress(KeyboardInterrupt):
            asyncio.run(work(args.config))
        return
    try:
        with fencepost.Client.from_config(args.config) as client:
            if args.command == "order":
                state = place_order(client, args.order, args.delay, wait=args.wait)
            else:
                state = cancel_order(client, args.order)
    except fencepost.OutcomeUnknown as error:
        sys.exit(f"Outcome unknown; do not charge this order another way: {error}")
    except fencepost.ClientError as error:
        sys.exit(str(error))
    sys.stdout.write(f"Order-{args.order}: {state}\n")


if __name__ == "__main__":
    main()
