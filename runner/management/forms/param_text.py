"""Messages about parameters."""

from collections.abc import Mapping
from typing import Final

from fencepost.models.params import MAX_VALUES_BYTES, ParamValue, param_assignments
from fencepost.runner.params import ParamError

_PROBLEMS: Final = {
    "unknown": "is not declared; the schedule's parameters are: {}",
    "missing": "is required; give it a value",
    "type": "must be {}",
    "choice": "must be one of: {}",
    "control_character": "contains a line break or another control character; remove or encode it",
    "too_large": f"brings the parameters to over {MAX_VALUES_BYTES} bytes; pass a reference to the data instead",
}
_TYPES: Final = {"string": "a string", "integer": "an integer of at most 53 bits", "boolean": "true or false"}


def describe_param_error(error: ParamError) -> str:
    """Return a clause with the parameter's name, the problem and the fix."""
    expected = _TYPES[error.expected[0]] if error.problem == "type" else ", ".join(error.expected) or "none"
    return f"{error.name!r} {_PROBLEMS[error.problem].format(expected)}"


def describe_values(values: Mapping[str, ParamValue]) -> str:
    """Format values for the audit log."""
    return "parameters: " + ", ".join(param_assignments(values))
