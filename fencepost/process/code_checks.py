"""Checks definitions against the application code that this process has imported, for `validate` and `apply`."""

from collections.abc import Iterator

from fencepost.models.definitions import ApplyBody
from fencepost.worker.task import registered
from fencepost.worker.task_policy import describe_unresolved, unresolved_names
from fencepost.worker.task_warnings import task_warnings


def code_warnings(body: ApplyBody) -> Iterator[str]:
    """Yield the likely mistakes in the imported tasks, and in the schedules that call them."""
    for name in registered():
        yield from task_warnings(name)
    for each in body.schedules:
        is_imported = each.call is not None and each.call.task in registered()
        if is_imported and each.call and (names := unresolved_names(each.call.retry_on or ())):
            yield f"{each.namespace}/{each.name}: {describe_unresolved(names)}"
