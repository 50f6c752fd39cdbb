"""Fits a question into the terminal, so that its beginning does not scroll away."""

from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from fencepost.cli.output import Part


@dataclass(frozen=True, slots=True)
class Detail:
    """Lines that are shown only on request if the terminal has no room for them. A caution is never one.

    Attributes:
        brief: stands for them meanwhile.
    """

    full: Sequence[Part]
    brief: Sequence[Part] = ()


Screen: TypeAlias = Sequence[Part | Detail]


def in_full(screen: Screen) -> list[Part]:
    return _with_details(screen, range(len(screen)))


def shortened(screen: Screen, fits: Callable[[Sequence[Part]], bool]) -> list[Part]:
    """Return the screen with each detail that still fits. The earlier ones are tried first."""
    shown: list[int] = []
    for index, each in enumerate(screen):
        if isinstance(each, Detail) and fits(_with_details(screen, [*shown, index])):
            shown.append(index)
    return _with_details(screen, shown)


def _with_details(screen: Screen, shown: Container[int]) -> list[Part]:
    parts: list[Part] = []
    for index, each in enumerate(screen):
        if isinstance(each, Detail):
            parts += each.full if index in shown else each.brief
        else:
            parts.append(each)
    return parts
