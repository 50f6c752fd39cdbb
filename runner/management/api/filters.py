"""Converts the filters of a query to a `Selection` within the caller's namespaces."""

from fencepost.cluster.http.auth import Principal
from fencepost.models.queries import FilterQuery
from fencepost.runner.checkpoint.tables.runs.selection import Selection
from fencepost.runner.management.api.access.permissions import may_access
from fencepost.runner.management.api.parameters import time_ms


def selection_of(query: FilterQuery, principal: Principal) -> Selection:
    """Return the selection of a query. A namespace that the principal may not access matches nothing."""
    namespace = query.namespace
    named = [namespace] if namespace is not None and may_access(principal, namespace) else []
    return Selection(
        namespaces=principal.namespaces if namespace is None else named,
        task=query.task,
        prefix=query.prefix,
        since_ms=time_ms(query.since),
        until_ms=time_ms(query.until),
        by_failure=query.by_failure,
        ended_since_ms=time_ms(query.ended_since),
        host=query.host,
        outstanding=query.outstanding or None,
    )
