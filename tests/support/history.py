"""Reads a checkpoint's runs and skip ranges as the API lists them."""

from fencepost.runner.checkpoint.tables.runs.run_lists import page_of_history
from fencepost.runner.checkpoint.tables.runs.selection import Selection
from fencepost.runner.checkpoint.tables.slices import complete


def read_history(db, *, limit, state=None, **filters):
    selection = Selection(states=state and (state.value,), **filters)
    _, rows, cursor = complete(db, page_of_history(db, selection, None, limit))
    while cursor is not None and len(rows) < limit:
        _, more, cursor = complete(db, page_of_history(db, selection, cursor, limit - len(rows)))
        rows += more
    return rows
