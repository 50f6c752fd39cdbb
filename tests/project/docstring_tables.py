"""Tables for the manual that are read from the source's docstrings."""

import dataclasses
import inspect
import re


def timing_rows(*records):
    """Return the key, default and description of each field of the `Timing` classes."""
    rows = []
    for record in records:
        defaults = {field.name: field.default for field in dataclasses.fields(record)}
        described = re.findall(r"(?m)^    (\w+): (.+(?:\n {8}.+)*)", inspect.getdoc(record))
        assert {key for key, _ in described} == defaults.keys(), f"describe every field in {record.__module__}"
        for key, text in described:
            default = "none" if defaults[key] is None else f"{defaults[key]:g}"
            rows.append((f"`{key}`", default, text[0].upper() + " ".join(text.split())[1:]))
    return rows
