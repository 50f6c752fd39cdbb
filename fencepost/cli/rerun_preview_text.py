"""The errors and cautions in the dry run of a bulk rerun."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.output import Bad, LabeledCommand, Part, Table
from fencepost.client.formatting import cell
from fencepost.client.records import is_of_job, printed_name
from fencepost.client.rerun_preview import Group, count_cautions, count_errors, error_of, needed_overrides
from fencepost.models.bulk import MatchesForm, MatchForm
from fencepost.models.common import ActionForm
from fencepost.models.marks import Mark
from fencepost.models.wording import abbreviate

IF_NOT_DONE: Final = "if its work was not done"


def format_summary(found: MatchesForm) -> Iterator[Part]:
    """Format the preview for a person. The counts follow the list, so that they stay on the screen."""
    matches = [*found.matches, *found.unselected]
    if not matches:
        return
    left = [each for each in matches if each.refusal is not None and (each.action or needed_overrides(each))]
    if left:
        rows = [(printed_name(each.run), each.run.run_id, _quote(error_of(each))) for each in left if each.run]
        yield from ("", Table(("LEFT OUT", "RUN", "ERROR"), rows))
    yield from ("", "Errors:")
    yield from (f"- {_describe_error(group)}" for group in count_errors(matches))
    if cautions := count_cautions(matches):
        yield from ("", "Cautions:")
        yield from (Bad(f"- {_describe_caution(group, len(matches))}") for group in cautions)
    yield ""
    if any(each.action for each in left):
        yield from _offer_single_rerun(left, found)


def describe_for_pipe(found: MatchesForm) -> Iterator[str]:
    """Yield the warnings for a pipe: the counts, each caution once, and a command for each run that is passed over."""
    matches = [*found.matches, *found.unselected]
    for group in count_errors(matches):
        yield _describe_error(group)
    numbers_by_run = defaultdict[str, list[str]](list)
    for number, group in enumerate(count_cautions(matches), 1):
        yield f"caution {number}, for {_describe_caution(group, len(matches))}"
        for run in group.runs:
            numbers_by_run[run.run_id].append(f"caution {number}")
    for each in matches:
        if not each.run or not each.action:
            continue
        numbers = numbers_by_run[each.run.run_id]
        if _is_edited(each) or not numbers:  # after an edit, the caution has a second command for this run
            advice = each.action.advise_in_clause(IF_NOT_DONE)
        else:
            advice = f"see {' and '.join(numbers)}; {IF_NOT_DONE}, run `{each.action.command}`"
        yield f"{printed_name(each.run)}: {advice}"


def _offer_single_rerun(left: Sequence[MatchForm], found: MatchesForm) -> Iterator[str]:
    rerun = ActionForm(verb="rerun", run_id="RUN").offered(Mark.parse(found.mark) if found.mark else None)
    yield LabeledCommand("to rerun one whose work was not done", rerun.command)
    if any(map(_is_edited, left)):
        yield "that keeps a definition that has been edited; add --current to use the current one"


def _is_edited(match: MatchForm) -> bool:
    """A preview with `--current` omits `definition_changed`, but the single reruns that it offers ignore that option."""
    if match.definition_changed:
        return True
    if not match.action:
        return False
    return match.action.current or any(each.code == "old_definition" for each in match.action.reasons)


def _describe_error(group: Group) -> str:
    first = group.matches[0]
    flags = [f"--{name.replace('_', '-')}" for name in needed_overrides(first)]
    needs = f" (needs {' and '.join(flags)})" if flags and first.refusal is not None else ""
    return f"{group.tally()}{needs}: {_quote(group.text)}"


def _describe_caution(group: Group, total: int) -> str:
    if len(group.matches) == total:
        return f"{group.tally()}: {cell(group.text)}"
    names = [printed_name(run) if is_of_job(run) else f"run {run.run_id}" for run in group.runs]
    return f"{group.tally()} ({abbreviate(names)}): {cell(group.text)}"


def _quote(error: str) -> str:
    """Remove control characters, and the backticks that would present a job's text as a suggested command."""
    return cell(error).replace("`", "'")
