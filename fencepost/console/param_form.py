"""The parameter inputs of the trigger dialog."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from fencepost.models.params import Param, ParamValue, param_text

_PREFIX: Final = "param."


@dataclass(frozen=True, slots=True)
class ParamInput:
    """One form control: a menu if it has `choices`, and required if it has no `default`."""

    name: str
    field: str
    hint: str
    default: str | None
    choices: list[str]
    is_integer: bool


def param_input(name: str, param: Param) -> ParamInput:
    """Describe the form input for a schedule's parameter: field name, hint, default and choices, as text."""
    choices = param.choices or ((True, False) if param.type == "boolean" else ())
    return ParamInput(
        name=name,
        field=_PREFIX + name,
        hint=", ".join(filter(None, (param.description, "required" if param.default is None else None))),
        default=None if param.default is None else param_text(param.default),
        choices=list(map(param_text, choices)),
        is_integer=param.type == "integer",
    )


def submitted_values(form: Mapping[str, str]) -> dict[str, ParamValue]:
    """Return the form's parameter values as text; the voters convert and validate them."""
    return {field.removeprefix(_PREFIX): value for field, value in form.items() if field.startswith(_PREFIX)}
