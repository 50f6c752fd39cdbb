"""Summarizes the matches of a bulk rerun by error and by verdict and evidence, for the CLI and the console."""

from collections.abc import Hashable, Iterator, Sequence
from typing import Final, NamedTuple

from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.client.records import last_attempt
from fencepost.models.bulk import MatchForm
from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, Assessment
from fencepost.models.runs import RunForm

_CANCELLED: Final = "It was cancelled; check that it is still wanted."


class Group(NamedTuple):
    """The matches that share an error, a verdict or a row of evidence."""

    text: str
    matches: Sequence[MatchForm]

    @property
    def runs(self) -> list[RunForm]:
        return [each.run for each in self.matches if each.run is not None]

    @property
    def errors(self) -> list[str]:
        """The distinct messages."""
        return list(dict.fromkeys(map(error_of, self.matches)))

    def tally(self, verb: str = "rerun") -> str:
        """Return a text such as `3 to rerun, 1 left out`."""
        left = sum(each.refusal is not None for each in self.matches)
        counts = {f"to {verb}": len(self.matches) - left, "left out": left}
        return ", ".join(f"{count:,} {label}" for label, count in counts.items() if count)


def count_errors(matches: Sequence[MatchForm]) -> list[Group]:
    """Group the matches by how they failed, largest first. Those that need different overrides stay apart."""
    groups = [Group(_describe_errors(alike), alike) for alike in group_by(matches, kind_of)]
    return sorted(groups, key=lambda group: len(group.matches), reverse=True)


def kind_of(match: MatchForm) -> Hashable:
    """Return what the matches of one group share."""
    return match.group, match.refusal is None, needed_overrides(match), bool(match.cancelled)


def _describe_errors(matches: Sequence[MatchForm]) -> str:
    first, *others = dict.fromkeys(map(error_of, matches))
    return f"{first} (and {plural(len(others), 'other message')})" if others else first


def error_of(match: MatchForm) -> str:
    """Return the errors of a run's attempts, oldest first."""
    return "; then: ".join([*(match.earlier_errors or ()), _last_error_of(match)])


def _last_error_of(match: MatchForm) -> str:
    """Return a run's error, or how it ended if it has none that the caller may read."""
    if match.error:
        return match.error
    assert match.run is not None, "a rerun or resolution matches only runs"
    run, last = match.run, last_attempt(match.run)
    if run.state == "Failed" and run.reason == "exit" and last and last.exit_code is not None:
        return f"exit code {last.exit_code}"
    return f"{run.state} ({run.reason.replace('_', ' ')})" if run.reason else run.state


def count_cautions(matches: Sequence[MatchForm]) -> list[Group]:
    """Return every verdict and row once: the verdicts first, and then the successes. None is omitted."""
    by_row: dict[tuple[int, str], list[MatchForm]] = {}
    for match in matches:
        for row in dict.fromkeys(_rows_of(match)):
            by_row.setdefault(row, []).append(match)
    ordered = sorted(by_row, key=lambda row: (row[0], -len(by_row[row])))
    return [Group(text, by_row[rank, text]) for rank, text in ordered]


def _rows_of(match: MatchForm) -> Iterator[tuple[int, str]]:
    """Yield each sentence with its rank."""
    doubt = Assessment(match.verdict or MAY_HAVE_RUN, match.reasons or ())
    if doubt.rows or match.in_doubt:
        yield 0, doubt.describe()
    yield from ((1 if each.successes else 2, each.text) for each in doubt.reasons if each.text)
    if match.cancelled:
        yield 2, _CANCELLED


def needed_overrides(match: MatchForm) -> tuple[str, ...]:
    return match.needs or ()
