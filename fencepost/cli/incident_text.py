"""The problems of a status on a terminal: one item for each incident, and then what to do."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.cli.output import Bad, Dated, Part, Warn
from fencepost.client.formatting import cell
from fencepost.conditions import late, summarize
from fencepost.conditions.definition import RUN_RECOVER, Condition, show_run
from fencepost.conditions.incidents import Incident, group_incidents
from fencepost.models.wording import MAX_NAMED, abbreviate

_UNKNOWN: Final = "unresolved"
_RESTATE_UNKNOWN: Final = frozenset({_UNKNOWN, late.NAME, "unhealthy_schedules"})


def describe_incidents(conditions: Sequence[Condition], errors: Mapping[str, str]) -> Iterator[Part]:
    """Yield the incidents, the pointer to `recover` if any awaits a decision, and then the notes."""
    incidents = group_incidents([each for each in conditions if not _is_note(each)], MAX_NAMED)
    undecided = [each for each in incidents if each.awaits_decision]
    for incident in incidents:
        style = Warn if incident.causes[0].type.severity == "info" else Bad
        text = " ".join(_messages(incident.causes, with_run=True))
        yield Dated(incident.at, style(text)) if incident.at else style(f"- {text}")
        yield from (f"  {each}" for each in _describe_symptoms(incident))
        yield from describe_errors([*incident.causes, *incident.symptoms], errors)
        if undecided and incident is undecided[-1]:
            yield Bad(RUN_RECOVER)
    yield from (Warn(message) for _, message in summarize(filter(_is_note, conditions)))


def describe_errors(conditions: Sequence[Condition], errors: Mapping[str, str]) -> list[str]:
    """Return a line for each of the first distinct errors of the conditions' runs. `errors` is keyed by run ID."""
    # Such a condition has its error in its own sentence.
    quoted = {errors.get(each.finding.run_id or "") for each in conditions if each.name == "task_failing"}
    names: dict[str, dict[str, None]] = {}
    for each in conditions:
        error = errors.get(each.finding.run_id or "")
        if error and error not in quoted:
            names.setdefault(error, {})[each.names] = None
    lines = [f"  Error of {abbreviate(list(work))}: {cell(error)}" for error, work in names.items()]
    return lines[:MAX_NAMED]


def _is_note(condition: Condition) -> bool:
    """Work that is failing now is listed by its age even if it is only information, because it may be the outage."""
    return condition.type.severity == "info" and condition.finding.at is None


def _describe_symptoms(incident: Incident) -> Iterator[str]:
    symptoms = incident.symptoms
    if incident.name == _UNKNOWN:
        if names := [each.names for each in symptoms if each.name == late.NAME]:
            yield f"Required work is late because of this: {abbreviate(names)}."
        symptoms = [each for each in symptoms if each.name not in _RESTATE_UNKNOWN]
    yield from _messages(symptoms, with_run=False)


def _messages(conditions: Sequence[Condition], *, with_run: bool) -> list[str]:
    """Word conditions without the steps that `recover` takes over."""
    is_alone = len(conditions) == 1
    shortened = []
    for each in conditions:
        finding = each.finding
        if is_alone and finding.summary:
            finding = replace(finding, cause=finding.summary, label="")
        if finding.awaits_decision and each.name != "task_failing":  # which offers one rerun for all its jobs
            has_link = with_run and is_alone and finding.run_id
            finding = replace(finding, next_step=f"See {show_run(finding.run_id).text}." if has_link else "")
        shortened.append(replace(each, finding=finding))
    return [message for _, message in summarize(shortened)]
