"""Templates that turn fields into text and back. `legacy_text` depends on their exact behavior.

`{name}` is a field, `{name:, }` is a list with its separator, and `[...]` is omitted unless all its fields are set.
"""

import re
from functools import cache
from typing import Final

_OPTIONAL: Final = re.compile(r"\[(.*?)\]")
_FIELD: Final = re.compile(r"\{(\w+)(?::(.*?))?\}")


def fill(template: str, fields: object) -> str:
    """Substitute the attributes of `fields`. Their values are never interpreted as template syntax.

    Placeholders are written `{name}`. A `[section]` is dropped if any field in it is None.
    """

    def include(part: re.Match[str]) -> str:
        """Return an optional section's text if all of its fields are set, else an empty string."""
        return part[1] if all(getattr(fields, name) is not None for name, _ in _FIELD.findall(part[1])) else ""

    def substitute(field: re.Match[str]) -> str:
        """Return a placeholder's value as text, joining a collection with the placeholder's separator."""
        value = getattr(fields, field[1])
        if isinstance(value, dict):
            value = [f"{key} = {each}" for key, each in value.items()]
        return str(value) if field[2] is None else field[2].join(value)

    return _FIELD.sub(substitute, _OPTIONAL.sub(include, template))


def parse(template: str, text: str) -> dict[str, object] | None:
    """Return the fields that produce `text`, or None if it does not match. An ambiguous field takes the shortest match."""
    match = _compile(template).fullmatch(text)
    if match is None:
        return None
    present = ((name, separator) for name, separator in _FIELD.findall(template) if match[name] is not None)
    return {name: match[name].split(separator) if separator else match[name] for name, separator in present}


@cache
def _compile(template: str) -> re.Pattern[str]:
    """Compile a template to a regex in which fields are named groups and bracketed parts are optional."""

    def translate(token: re.Match[str]) -> str:
        """Return the regular expression for one template token: a field, an optional-section bracket or a literal."""
        return f"(?P<{token[1]}>.*?)" if token[1] else {"[": "(?:", "]": ")?"}.get(token[0], re.escape(token[0]))

    return re.compile(re.sub(f"{_FIELD.pattern}|.", translate, template), re.DOTALL)
