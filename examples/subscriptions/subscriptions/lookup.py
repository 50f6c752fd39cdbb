"""Asks the provider whether a doubtful charge was made. It never reruns or attests: "not found" can mean "not yet"."""

import fencepost
from subscriptions import provider
from subscriptions.models import Renewal, Session
from subscriptions.outbox import NAMESPACE, UNSUCCESSFUL

CHARGE_TASKS = ("subscriptions.charge", "subscriptions.charge-with-key")


@fencepost.task("subscriptions.look-up", idempotent=True, timeout="5m")
async def look_up_charges() -> None:
    problems = []
    async with fencepost.AsyncClient.from_env() as client:
        for state in UNSUCCESSFUL:
            async for job in client.jobs(namespace=NAMESPACE, state=state):
                try:
                    await _resolve_if_charged(client, job)
                except Exception as error:  # noqa: BLE001 - one bad job must not stop the others
                    problems.append(f"{job.id}: {error!r}")
    if problems:
        raise fencepost.PermanentError("\n".join(problems))


async def _resolve_if_charged(client: fencepost.AsyncClient, job: fencepost.JobStatus) -> None:
    if job.resolution or job.task not in CHARGE_TASKS:
        return
    async with Session() as session:
        row = await session.get_one(Renewal, job.id.rpartition("/")[0])
    charge = await find_payment(row)
    if charge is None:
        return

    # A person may have resolved or rerun the job while the provider answered.
    latest = await client.job(job.id, namespace=NAMESPACE).status()
    if not latest.resolution and latest.ended_at == job.ended_at:
        await client.resolve(job.run_id, "done", because=f"the provider lists {charge.id}")


async def find_payment(row: Renewal) -> provider.Charge | None:
    """Return the row's charge if the provider lists exactly one, which has succeeded and has the right amount."""
    charges = [each for each in await provider.find_charges(row.reference) if each.status != "declined"]
    is_paid = [(each.status, each.cents) for each in charges] == [("succeeded", row.cents)]
    return charges[0] if is_paid else None
