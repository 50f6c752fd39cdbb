"""Builds every `fencepost resolve` command that a message prints, so that they all parse and agree."""

from typing import Literal

from fencepost.models.outstanding.resolutions import Outcome


def format_resolve(work: str, outcome: Outcome | Literal["undo"] = "done", because: str = "TEXT") -> str:
    """Return the command that resolves some work, or removes its resolution.

    Args:
        work: a run ID, filters, or `NAMESPACE/NAME --from TIME --to TIME`.
        because: one word. By default it is a placeholder, which the reader must replace.
    """
    return f"fencepost resolve {work} --{outcome.replace('_', '-')} --because {because}"
