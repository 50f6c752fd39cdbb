"""Route authorization by role and namespace scope."""

from dataclasses import dataclass
from enum import Enum
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem


class NamespaceScope(Enum):
    """How a route treats a credential that is limited to some namespaces.

    Attributes:
        UNRESTRICTED: like any other credential.
        OWN: lists omit other namespaces, and their resources return 404.
        NAMED: a request that names another namespace returns 403.
        PER_ITEM: each item is checked against the worker's namespaces and pools.
        CLUSTER_WIDE: the route is cluster-wide and returns 403.
    """

    UNRESTRICTED = "the same"
    OWN = "theirs, else 404"
    NAMED = "theirs, else 403"
    PER_ITEM = "work of theirs"
    CLUSTER_WIDE = "403"


@dataclass(frozen=True, slots=True)
class Access:
    """The permissions of one route.

    Attributes:
        stdin: also available on a runner's standard input, without a credential.
        anyone: needs no authentication; the request body is ignored.
        remote: the console may forward it from other hosts.
    """

    roles: frozenset[str]
    scope: NamespaceScope
    stdin: bool = False
    anyone: bool = False
    remote: bool = False

    def authorize(self, principal: Principal) -> None:
        """Raise a 403 `Problem` unless the principal may use the route. Handlers check individual resources.

        It needs one of `roles` and, for a cluster-wide route, a credential that is not limited to namespaces.
        """
        if principal.role not in self.roles:
            allowed_roles = " or ".join(sorted(self.roles))
            detail = f"The role {principal.role!r} may not use this path; it needs: {allowed_roles}."
            raise Problem(403, "Forbidden", detail, "not_done")
        if self.scope is NamespaceScope.CLUSTER_WIDE and principal.namespaces is not None:
            detail = f"This request covers all namespaces, but the credential of {principal.name!r} is limited to some; use an unrestricted one."
            raise Problem(403, "Forbidden", detail, "not_done")


VOTERS: Final = Access(frozenset({"cluster"}), NamespaceScope.UNRESTRICTED)
"""For requests between voters."""
