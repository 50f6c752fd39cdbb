"""Findings as people read them: a line each, and how many are wrong."""

from collections.abc import Sequence
from typing import Final

from fencepost.cli.output import Bad, Good, Part, Warn
from fencepost.doctor.checks import Finding

_KINDS: Final[dict[str, type[str]]] = {"good": Good, "note": Warn, "wrong": Bad}


def as_page(findings: Sequence[Finding]) -> list[Part]:
    """Return the findings in their order, and what to make of them."""
    lines = [_KINDS[each.verdict](f"{each.verdict:<5}  {each.about}: {each.says}.") for each in findings]
    wrong = sum(each.verdict == "wrong" for each in findings)
    if not wrong:
        return [*lines, "", Good("Nothing is wrong here.")]
    return [*lines, "", Bad("1 thing is wrong." if wrong == 1 else f"{wrong} things are wrong.")]
