"""Finds the Base64 arguments of a call that a worker would not decode."""

from collections.abc import Collection
from typing import NamedTuple

from fencepost.models.jobs import describe_unchecked_bytes
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import TaskTarget


class Base64Problem(NamedTuple):
    """A connected worker would pass the text to the task as the bytes themselves (`is_misread`), or one might."""

    text: str
    is_misread: bool


def find_base64_problem(
    fleet: Fleet, call: TaskTarget, pool: str, namespace: str, base64_args: Collection[str]
) -> Base64Problem | None:
    """Compare a call's Base64 arguments with the parameters of the connected workers' task.

    `base64_args` is the query parameter, which is not stored. Unless the call itself names its Base64 arguments, nothing
    checks them later, so it is also a problem if no connected worker has the task.
    """
    if not (encoded := call.args.keys() & (call.base64_args or base64_args)):
        return None
    if (read_as_text := fleet.text_bytes_parameters(call.task, pool, namespace)) is None:
        return None if call.base64_args else Base64Problem(describe_unchecked_bytes(encoded), is_misread=False)
    if misread := read_as_text & encoded:
        text = (
            f"Task {call.task} reads the bytes in argument {min(misread)!r} with pydantic, which does not decode Base64;"
            " import the task and submit it with fencepost.call, or pass the content as a str."
        )
        return Base64Problem(text, is_misread=True)
    return None
