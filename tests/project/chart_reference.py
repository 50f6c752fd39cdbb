"""The table of docs/reference/helm-chart.md, read from the chart's values and their comments."""

import re
from pathlib import Path

HEADS = ("Value", "Default", "Description")
VALUES = Path(__file__).parents[2] / "deploy/helm/fencepost/values.yaml"
_ENTRY = re.compile(r"(?m)^((?: *#.*\n)*)( {2})?(\w+):(?: (.*)|\n {4}(.*))?$")
"""The comment above a key, its indentation, its name, and its value on the same line or the next."""


def rows():
    """Return the table's rows. An undescribed value shares the row of the voters' value with its key and default."""
    table = {}
    for name, default, description in _values():
        twin = table.get(f"`voter.{name.partition('.')[2]}")
        if twin and not description and twin[1] == default:
            twin[0] += f", {name}"
        else:
            table[name] = [name, default, description]
    return [tuple(row) for row in table.values()]


def _values():
    """Yield the name, default and description of each value, and of each section that has a comment."""
    section = ""
    for comment, indent, key, value, nested in _ENTRY.findall(VALUES.read_text()):
        if not indent:
            section = key
        default = value or nested
        if default or comment:
            yield f"`{section}.{key}`" if indent else f"`{key}`", f"`{default}`" if default else "", _describe(comment)


def _describe(comment):
    """Join the lines of a comment. A line that is indented further is an example."""
    lines = re.findall(r"# (.*)", comment)
    return " ".join(f"`{line.strip()}`" if line.startswith(" ") else line for line in lines)
