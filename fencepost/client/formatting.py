"""Text fragments that the CLI, console and MCP server share."""

from collections.abc import Sequence

from fencepost.models.cluster import PlacesForm
from fencepost.models.recovery import SkippedMeanwhile


def plural(count: int, singular: str, irregular: str = "") -> str:
    """Return a count with its noun: `1 run`, `2 runs`."""
    return f"{count} {singular if count == 1 else irregular or singular + 's'}"


def format_duration(seconds: float) -> str:
    """Format a duration in at most two units: `0.3 s`, `42 s`, `3 m 20 s`, `5 h 12 m`, `3 d 4 h`."""
    whole_s = round(seconds)
    for size_s, unit, part_s, part in ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "m"), (60, "m", 1, "s")):
        if whole_s >= size_s:
            return f"{whole_s // size_s} {unit} {whole_s % size_s // part_s} {part}"
    return f"{seconds:.1f} s" if whole_s < 10 else f"{whole_s} s"  # noqa: PLR2004 -- tenths matter only below that


def printable(text: str) -> str:
    """Replace line breaks and control characters, so that untrusted text cannot forge lines or control a terminal."""
    if text.isprintable():
        return str(text)  # drops a subclass, as the join does
    return "".join(char if char.isprintable() else "\N{REPLACEMENT CHARACTER}" for char in text)


def format_slots(groups: Sequence[PlacesForm], *, hide_unused: bool = False) -> str:
    """Format a worker's used and total slots: `3 of 8`, or `command 8 of 8, other 1 of 20`."""
    if len(groups) == 1 and groups[0].kind is None and groups[0].pool is None:
        return f"{groups[0].taken} of {groups[0].most}"
    return ", ".join(
        f"{f'pool {group.pool}' if group.pool else group.kind or 'other'} {group.taken} of {group.most}"
        for group in groups
        if group.taken or not hide_unused
    )


def replay_command(skipped: SkippedMeanwhile) -> str:
    """Return the command that runs the occurrences which an attestation lists as skipped."""
    return f"fencepost backfill {skipped.schedule} --from {skipped.first} --to {skipped.last} --include-skipped"


def cell(value: object) -> str:
    """Format a value as one printable line: `-` for None or "", and `yes` or `no` for a boolean."""
    match value:
        case None | "":
            return "-"
        case True | False:
            return "yes" if value else "no"
        case _:
            return printable(str(value))
