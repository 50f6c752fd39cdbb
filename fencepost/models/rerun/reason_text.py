"""Words the reasons for caution, for every interface."""

from collections.abc import Callable, Mapping, Sequence
from string import Formatter
from typing import Final

from fencepost.models.rerun.reason_codes import CODES
from fencepost.models.rerun.reasons import ReasonForm
from fencepost.models.wording import abbreviate, format_duration, plural

_OTHER_PARAMS: Final = " That run has other parameters, so it is other work unless one of the two is a correction."


def describe_reasons(reasons: Sequence[ReasonForm], limit: int | None = None) -> str | None:
    """Return the caution for these reasons; None if they call for none.

    Args:
        limit: how many to word. The others are counted, and so are the successful runs among them.
    """
    cautions = [(reason, sentence) for reason in reasons if (sentence := _describe_reason(reason))]
    shown = cautions[:limit]
    sentences = _merge_retimings(shown)
    if omitted := [reason for reason, _ in cautions[len(shown) :]]:
        sentences.append(_describe_omitted(omitted))
    return " ".join(sentences) or None


def _merge_retimings(cautions: Sequence[tuple[ReasonForm, str]]) -> list[str]:
    """Return the sentences, with only one for a change of times that a schedule shares with its dependants."""
    sentences: list[str] = []
    positions: dict[tuple[str | None, str | None], int] = {}
    for reason, sentence in cautions:
        change = (reason.upstream, reason.at)
        if reason.code == "retimed" and not reason.dependants:
            positions[change] = len(sentences)
        elif reason.code == "retimed" and change in positions:
            position = positions.pop(change)
            own = sentences[position].removesuffix(".")
            sentences[position] = f"{own}, or that of {abbreviate(reason.dependants)}, which its success starts."
            continue
        sentences.append(sentence)
    return sentences


def _describe_reason(reason: ReasonForm) -> str | None:
    if reason.text is not None or reason.code not in CODES:  # a newer voter has words for its own codes
        return reason.text
    template = CODES[reason.code].sentence
    if not template:
        return None
    names = [name for _, name, _, _ in Formatter().parse(template) if name]
    values = {name: _PHRASES[name](reason) if name in _PHRASES else getattr(reason, name) for name in names}
    sentence = template.format_map(values)
    if reason.dependants:
        sentence = f"Its success starts {abbreviate(reason.dependants)}, where {sentence[0].lower()}{sentence[1:]}"
    return sentence if reason.upstream is None else f"{reason.upstream}: {sentence}"


def _describe_omitted(omitted: Sequence[ReasonForm]) -> str:
    summary = f"Not shown: {plural(len(omitted), 'reason')} why it may be unsafe to run"
    if successes := sum(each.successes for each in omitted):
        summary += f", including {plural(successes, 'run')} that succeeded"
    return f"{summary}."


def _describe_result(reason: ReasonForm) -> str:
    if reason.is_unfinished:
        return f"is {reason.state}"
    if reason.state == "Succeeded":
        return f"succeeded at {reason.at}"
    result = f"ended as {reason.state} at {reason.at}"
    if reason.state == "Quiesced":  # an attestation or proof can come long after the work stopped
        result = f"stopped without a result, as recorded at {reason.at}"
    return f"{result}, and is resolved as done" if reason.is_resolved_done else result


def _describe_duration(reason: ReasonForm) -> str:
    """Leave out less than a second, because "0.0 s" reads as if the work had no time for an effect."""
    if reason.duration_s is None or reason.duration_s < 1:
        return "It ran"
    return f"It ran for {format_duration(reason.duration_s)}"


def _describe_backup(reason: ReasonForm) -> str:
    if reason.duration_s is None:
        return "The backup's age is not recorded; the restore printed its time."
    return f"The backup of {reason.at} is {format_duration(reason.duration_s)} old."


_PHRASES: Final[Mapping[str, Callable[[ReasonForm], str]]] = {
    "a_run": lambda reason: "An overlapping run" if reason.kind == "overlapping" else f"A {reason.kind} run",
    "backup_age": _describe_backup,
    "differences": lambda reason: f", and differs in {', '.join(reason.keys)}" if reason.keys else "",
    "do": lambda reason: "do" if reason.is_unfinished else "have done",
    "it_ran": _describe_duration,
    "keys": lambda reason: ", ".join(reason.keys),
    "more_runs": lambda reason: plural(reason.count or 0, "more run"),
    "new_definition": lambda reason: f"To run the new one: `{reason.command}`. " if reason.command else "",
    "other_params": lambda reason: _OTHER_PARAMS if reason.has_other_params else "",
    "result": _describe_result,
    "when": lambda reason: f"before the clock rewind at {reason.at}" if reason.before_rewind else f"at {reason.at}",
}
"""The placeholders of a code's sentence. Any other is the reason's field of that name."""
