"""Encodes a task's arguments, and refuses those that would arrive changed.

If this process has imported the task, each is tried on the worker's own converter. Otherwise only the class of a value
tells which library reads it, and the owner checks any other bytes against its workers.
"""

from collections.abc import Mapping

from fencepost.client.application.encoding.imported_task import imported_task
from fencepost.worker.engine.python_tasks.encoding.annotated import NoJsonForm, encode_as, encode_by_class
from fencepost.worker.engine.python_tasks.encoding.changes import Change, describe_change, is_plain_json
from fencepost.worker.engine.python_tasks.encoding.values import Encoded
from fencepost.worker.task import registered


def encode_arguments(task: str, args: Mapping[str, object], *, is_input: bool = True) -> dict[str, object]:
    """Return arguments that `values.to_json` writes as the task reads them.

    Args:
        is_input: they are input for the task's types, as in a schedule file, so plain JSON is sent without a check.
            Otherwise they are those of a function call, and each must arrive equal.

    Raises:
        TypeError: the imported task would reject an argument, or receive it changed.
        ValueError: an argument contains itself, or a number or text that JSON lacks.
        ImportError: the encoding depends on a type that needs a lazy import, which fails.
    """
    encoded = {}
    for name, value in args.items():
        refusal = f"argument {name!r} of task {task} cannot be sent"
        try:
            encoded[name] = _encode_argument(task, name, value, is_input=is_input)
        except RecursionError:
            raise ValueError(f"{refusal}: a value contains itself or is nested too deeply") from None
        except UnicodeEncodeError:
            raise ValueError(f"{refusal}: its text has a lone surrogate, which UTF-8 lacks; pass bytes") from None
        except ValueError as fault:
            raise ValueError(f"{refusal}: {fault}") from None
    return encoded


def base64_arguments(args: object) -> list[str]:
    """Return the names in a result of `encode_arguments` whose bytes were encoded without knowing the task."""
    named = args.items() if isinstance(args, Mapping) else ()
    return [name for name, each in named if isinstance(each, Encoded) and each.assumes_base64]


def _encode_argument(task: str, name: str, value: object, *, is_input: bool) -> object:
    if isinstance(value, Encoded) or (is_input and is_plain_json(value)):
        return value
    function = registered().get(task)
    imported = None if function is None else imported_task(task, function)
    if imported is None or (decoder := imported.decoder(name)) is None:
        return encode_by_class(value)
    match encode_as(value, decoder, is_input=is_input):
        case Encoded() as encoded:
            return encoded
        case NoJsonForm(reason):
            refusal = f"cannot be sent: {reason}"
        case Change() if not imported.has_run_time_type(name):
            refusal = "would not arrive unchanged: import its annotation's type outside of TYPE_CHECKING"
        case Change() as change:
            refusal = f"would not arrive unchanged: {describe_change(name, value, change)}"
        case error:
            refusal = f"is invalid: {error}"
    raise TypeError(f"argument {name!r} of task {task} {refusal}")
