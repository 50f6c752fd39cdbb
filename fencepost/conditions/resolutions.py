"""The condition of a resolution that a worker's later report contradicts."""

from collections.abc import Iterator
from typing import Final

from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ContradictedForm

catalog: Final = Catalog()


@catalog.define(
    "resolution_contradicted",
    "critical",
    subject="run, or schedule and time",
    cause="After work was resolved, its worker reported that it was still running, that work resolved as done failed or"
    " never started, or that work resolved as not needed succeeded.",
    next_step="Check its effects. Then confirm or correct the resolution with `fencepost resolve`, which ends the alert.",
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _resolution_contradicted(status: StatusForm) -> Iterator[Finding]:
    for each in status.contradicted:
        work, selector = _describe_work(each)
        yield Finding(
            f"{work} was {each.resolution.summary}.",
            each.run_id or f"{each.schedule}@{each.first}",
            each.namespace,
            next_step="Check its effects once it has stopped. Then confirm or correct the resolution:"
            f" `{format_resolve(selector)}`, or with --not-needed or --undo.",
            run_id=each.run_id,
            names=f"{each.namespace}/{each.schedule or each.task}",
        )


def _describe_work(work: ContradictedForm) -> tuple[str, str]:
    """Return the work as the subject of a sentence, and as arguments of `fencepost resolve`."""
    name = f"{work.namespace}/{work.schedule}"
    if work.run_id is None:
        times = f"at {work.first}" if work.first == work.last else f"between {work.first} and {work.last}"
        return f"An occurrence of {name} {times}", f"{name} --from {work.first} --to {work.last}"
    if work.schedule is None:
        return f"A job of {work.task} in {work.namespace}", work.run_id
    return f"A run of {name}", work.run_id
