"""The condition of the runs that a restore left without a result."""

from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.conditions.definition import Catalog, Condition, Finding, Message, unknown_runs
from fencepost.manual import cite
from fencepost.models.recovery.restored import LIST_COMMAND
from fencepost.models.status.cluster import StatusForm
from fencepost.models.wording import abbreviate, plural

NAME: Final = "restored_runs"

catalog: Final = Catalog()


@catalog.define(
    NAME,
    "warning",
    subject="`unattested`, `rerunnable` or `undecided`",
    cause="Runs that a restore left without a result have not been rerun or resolved. They may never have run.",
    next_step=f"See {cite('docs/incidents/disaster-recovery.md#after-the-restore')}.",
    notify_after_s=None,  # the conditions of unknown, interrupted and outstanding work page for the same runs
    is_failed_work=True,
)
def _restored_runs(status: StatusForm) -> Iterator[Finding]:
    restored = status.restored
    if restored is None:
        return
    if restored.unattested:
        schedules = [each.name for each in status.troubled if each.is_restored and each.problem == "unknown"]
        affected = f" Affected schedules: {abbreviate(schedules)}." if schedules else ""
        yield Finding(
            f"{plural(restored.unattested, 'restored run')} may never have run, or may still be running.{affected}",
            "unattested",
            next_step=Message("One attestation covers them all. See ", unknown_runs(), "."),
            count=restored.unattested,
        )
    if restored.rerunnable:
        yield Finding(
            f"{plural(restored.rerunnable, 'restored run')} of idempotent work may never have run.",
            "rerunnable",
            next_step=f"{restored.caution} If so: `{restored.command}`.",
            count=restored.rerunnable,
        )
    if restored.undecided:
        yield Finding(
            f"{plural(restored.undecided, 'restored run needs', 'restored runs need')} a decision.",
            "undecided",
            next_step=f"Check the effects, then resolve or rerun each. `{LIST_COMMAND}` lists them.",
            count=restored.undecided,
        )


def fold_restored(conditions: Sequence[Condition]) -> list[Condition]:
    """Return the conditions to print, without those that only repeat the runs of `restored_runs`.

    They cannot be its symptoms instead: it pages nobody, and Prometheus's alert rules ignore symptoms.
    """
    is_reported = any(each.name == NAME for each in conditions)
    return [each for each in conditions if not (is_reported and each.finding.is_restored)]
