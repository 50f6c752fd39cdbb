"""The errors and cautions in the dry run of a bulk rerun or resolution."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.output import Bad, LabeledCommand, Part, Table
from fencepost.cli.text.run_text import RUN_HEADINGS, run_row
from fencepost.client.formatting import cell
from fencepost.client.records import is_of_job, written_name
from fencepost.client.rerun_preview import Group, count_cautions, count_errors, error_of, needed_overrides
from fencepost.models.bulk import MatchesForm, MatchForm
from fencepost.models.common import ActionForm
from fencepost.models.rerun.marks import Mark
from fencepost.models.runs import RunForm
from fencepost.models.wording import abbreviate

IF_NOT_DONE: Final = "if its work was not done"


def format_preview(found: MatchesForm, verb: str) -> Iterator[Part]:
    """Format the preview for a person. The counts follow the list, so that they stay on the screen."""
    matches = [*found.matches, *found.unselected]
    if not matches:
        return
    groups = count_errors(matches)
    numbered = [(n, each, each.run) for n, group in enumerate(groups, 1) for each in group.matches if each.run]
    hidden = () if len(groups) > 1 else ("GROUP",)
    if rows := [(written_name(run), *run_row(run)[1:], n) for n, each, run in numbered if each.refusal is None]:
        # Scripts read the other columns by position.
        yield Table((*RUN_HEADINGS, "GROUP"), rows, droppable=("TOOK",), hidden=hidden)
    left = [each for each in matches if _needs_override(each)]
    if left:
        rows = [(written_name(run), n, run.run_id, _quote(error_of(m))) for n, m, run in numbered if _needs_override(m)]
        yield from ("", Table(("LEFT OUT", "GROUP", "RUN", "ERROR"), rows, hidden=hidden))
    yield from ("", "Errors:", *(f"- {line}" for line in _describe_groups(groups, verb)))
    if cautions := count_cautions(matches):
        yield from ("", "Cautions:")
        yield from (Bad(f"- {_describe_caution(group, len(matches))}") for group in cautions)
    yield ""
    if len(groups) > 1:
        yield LabeledCommand("to read one run's whole error", "fencepost show RUN")
        yield LabeledCommand("to answer for one group, or for some of its runs", "fencepost recover")
    if any(each.action for each in left):
        yield from _offer_single_rerun(left, found)


def _needs_override(match: MatchForm) -> bool:
    return match.refusal is not None and bool(match.action or needed_overrides(match))


def describe_for_pipe(found: MatchesForm, verb: str) -> Iterator[str]:
    """Yield the warnings for a pipe: the groups, each caution once, and a command for each run that is passed over."""
    matches = [*found.matches, *found.unselected]
    groups = count_errors(matches)
    yield from _describe_groups(groups, verb)
    for number, group in enumerate(groups if len(groups) > 1 else (), 1):
        yield f"group {number} has {', '.join(map(_name_run, group.runs))}"
    numbers_by_run = defaultdict[str, list[str]](list)
    for number, group in enumerate(count_cautions(matches), 1):
        yield f"caution {number}, for {_describe_caution(group, len(matches))}"
        for run in group.runs:
            numbers_by_run[run.run_id].append(f"caution {number}")
    for each in matches:
        if not each.run or not each.action:
            continue
        numbers = numbers_by_run[each.run.run_id]
        if _is_edited(each) or not numbers:  # after an edit, its caution says which definition it runs
            advice = each.action.advise_in_clause(IF_NOT_DONE)
        else:
            advice = f"see {' and '.join(numbers)}; {IF_NOT_DONE}, run `{each.action.command}`"
        yield f"{written_name(each.run)}: {advice}"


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
    return match.action.current or any(each.keys and not each.dependants for each in match.action.reasons)


def _describe_groups(groups: Sequence[Group], verb: str) -> Iterator[str]:
    for number, group in enumerate(groups, 1):
        first = group.matches[0]
        flags = [f"--{name.replace('_', '-')}" for name in needed_overrides(first)]
        needs = f" (needs {' and '.join(flags)})" if flags and first.refusal is not None else ""
        label = f"group {number}, " if len(groups) > 1 else ""
        yield f"{label}{group.tally(verb)}{needs}: {_quote(group.text)}"


def _describe_caution(group: Group, total: int) -> str:
    if len(group.matches) == total:
        return f"{group.tally()}: {cell(group.text)}"
    return f"{group.tally()} ({abbreviate(list(map(_name_run, group.runs)))}): {cell(group.text)}"


def _name_run(run: RunForm) -> str:
    return written_name(run) if is_of_job(run) else f"run {run.run_id}"


def _quote(error: str) -> str:
    """Remove control characters, and the backticks that would present a job's text as a suggested command."""
    return cell(error).replace("`", "'")
