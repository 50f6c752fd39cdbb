"""Text output of `fencepost doctor`."""

from collections.abc import Sequence
from typing import Final

from fencepost.cli.output import Bad, Good, Part, Warn
from fencepost.client.formatting import plural
from fencepost.doctor.checks import Finding

_KINDS: Final[dict[str, type[str]]] = {"good": Good, "note": Warn, "wrong": Bad}


def as_page(findings: Sequence[Finding]) -> list[Part]:
    """Format one line per finding, followed by the number of problems."""
    lines = [_KINDS[each.verdict](f"{each.verdict:<5}  {each.about}: {each.says}.") for each in findings]
    wrong = sum(each.verdict == "wrong" for each in findings)
    if not wrong:
        return [*lines, "", Good("No problems found.")]
    return [*lines, "", Bad(f"{plural(wrong, 'problem')} found.")]
