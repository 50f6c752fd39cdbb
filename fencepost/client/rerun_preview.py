"""Summarizes the matches of a bulk rerun by error and by reason for caution, for the CLI and the console."""

from collections.abc import Hashable, Iterator, Sequence
from typing import Final, NamedTuple

from fencepost.client.formatting import plural
from fencepost.client.grouping import group_by
from fencepost.client.records import last_attempt
from fencepost.client.review import word_for_group
from fencepost.models.bulk import MatchForm
from fencepost.models.runs import RunForm

_CANCELLED: Final = "It was cancelled; check that it is still wanted."
_UNEXPLAINED: Final = "Its rerun may repeat an effect; the run's details have the reason."


class Group(NamedTuple):
    """The matches that share an error or a reason for caution."""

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
    """Return every reason once, with those that report a success first. None is omitted, however many there are."""
    by_text: dict[str, list[MatchForm]] = {}
    successes = set[str]()
    for match in matches:
        for text, is_success in dict(_cautions_of(match)).items():
            by_text.setdefault(text, []).append(match)
            if is_success:
                successes.add(text)
    groups = [Group(text, concerned) for text, concerned in by_text.items()]
    return sorted(groups, key=lambda group: (group.text not in successes, -len(group.matches)))


def _cautions_of(match: MatchForm) -> Iterator[tuple[str, bool]]:
    """Yield each sentence, and whether it reports a success."""
    if match.cancelled:
        yield _CANCELLED, False
    if match.reasons:
        for reason in match.reasons:
            if text := word_for_group(reason):
                yield text, reason.successes > 0 or reason.code == "attempt_succeeded"
    elif match.in_doubt:
        yield _UNEXPLAINED, False


def needed_overrides(match: MatchForm) -> tuple[str, ...]:
    return match.needs or ()
