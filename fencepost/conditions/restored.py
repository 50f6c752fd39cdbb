"""Counts the runs that a restore left without a result. Other findings page for the same runs."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from fencepost.conditions.definition import Finding
from fencepost.models.status.cluster import StatusForm
from fencepost.models.wording import abbreviate, plural

PROBLEM: Final = "restored_runs"
_restored: Final = partial(Finding, problem=PROBLEM, severity="warning", may_heal=True)


def unconfirmed(status: StatusForm) -> Iterator[Finding]:
    if status.restored and (count := status.restored.unattested):
        schedules = [each.name for each in status.troubled if each.is_restored and each.problem == "unknown"]
        blocked = f" This blocks later runs of {abbreviate(schedules)}." if schedules else ""
        cause = f"{plural(count, 'restored run')} may never have run, or may still be running.{blocked}"
        yield _restored(cause, "unattested", next_step="One attestation covers them all.", count=count)


def undecided(status: StatusForm) -> Iterator[Finding]:
    if (restored := status.restored) is None:
        return
    if count := restored.rerunnable:
        cause = f"{plural(count, 'restored run')} of idempotent work may never have run."
        yield _restored(cause, "rerunnable", next_step=f"{restored.caution} If so: `{restored.command}`.", count=count)
    if count := restored.undecided:
        cause = f"{plural(count, 'restored run needs', 'restored runs need')} a decision."
        yield _restored(cause, "undecided", count=count, awaits_decision=True)
