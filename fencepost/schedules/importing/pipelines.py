"""Decides which imported commands get `pipefail`, and notes the pipelines that keep their source's behavior. Pure."""

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from msgspec import UNSET, UnsetType

from fencepost.runner.program_name import split_commands
from fencepost.schedules.importing.background import COMMAND_OPTION, SHELL_RUNNERS
from fencepost.schedules.importing.job import Review
from fencepost.worker.protocol.pipelines import branches_on_pipeline, has_pipeline, shell_line

_ROUTINELY_FAILS: Final = re.compile(
    r"(?<![\w.=-])(head|yes|\w{0,3}grep|sed(?=\s[^|]*(?<![A-Za-z])[qQ]\b)|\w?awk(?=\s.*\bexit\b))(?![\w./=-])"
    r"|\|[\s{(]*(?:IFS=\S* +)?(read)\b"
)
"""`grep` fails without a match. The others end in a broken pipe, because a reader stops early."""
_ONLY_LAST: Final = "only the last command of the pipeline can fail the run, as before"


def pipefail_for(argv: Sequence[str], review: Review) -> bool | UnsetType:
    """Return the `pipefail` of a command that runs as its source wrote it."""
    if (line := shell_line(argv)) is None:
        note_inner_pipeline(argv, review)
        return UNSET
    for words in split_commands(line):
        note_inner_pipeline(words, review)
    if not has_pipeline(line) or "pipefail" in line:
        return UNSET
    if branches_on_pipeline(line):
        risk = "could change which commands this line runs"
    elif found := _ROUTINELY_FAILS.search(line):
        risk = f"could fail the run although nothing is wrong, because the line uses {found[1] or found[2]}"
    else:
        return True
    review.note(f"{_ONLY_LAST}; setting pipefail = true would count the others, but {risk}")
    return UNSET


def note_inner_pipeline(argv: Sequence[str], review: Review) -> None:
    """Note a pipeline that a command passes to a shell of its own, which `command.pipefail` does not reach."""
    starts_shell = any(word.rpartition("/")[2] in SHELL_RUNNERS for word in argv)
    lines = (word for option, word in pairwise(argv) if COMMAND_OPTION.fullmatch(option))
    if starts_shell and any(map(has_pipeline, lines)) and not any("pipefail" in word for word in argv):
        review.note(f"{_ONLY_LAST}; to count the others, run it with bash -o pipefail -c")
