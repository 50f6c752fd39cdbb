"""Reports the slots that stuck tasks hold on this host's workers."""

from collections.abc import Iterator

from fencepost.doctor.facts import WorkerFacts
from fencepost.doctor.host_checks import Check
from fencepost.manual import cite


def check_stuck_slots(facts: WorkerFacts) -> Iterator[Check]:
    """Yield a note for each worker with stuck tasks, or a failed check if they block a pool."""
    for stuck in facts.stuck_slots:
        examples = "; ".join(stuck.tasks[:3])
        problem = f"stuck tasks hold {len(stuck.tasks)} of {stuck.slots} slots on {stuck.worker} ({examples})"
        fix = f"restart the worker (see {cite('docs/jobs/retries-and-timeouts.md')})"
        if stuck.blocked_pools:
            pools = ", ".join(stuck.blocked_pools)
            yield "stuck_slots", "wrong", f"{problem}, so it starts no task of pool {pools}: {fix}"
        else:
            yield "stuck_slots", "note", f"{problem}: {fix}"
