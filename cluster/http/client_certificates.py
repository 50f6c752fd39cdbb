"""Requires voters and workers to present a client certificate that matches their bearer token."""

from collections.abc import Mapping
from typing import Any, Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem

_ROLES: Final[Mapping[str, str]] = frozendict({"cluster": "voter", "worker": "worker"})
"""The certificate role required for each token role. Other roles need no certificate."""


def certificate_subject(peer_cert: Mapping[str, Any] | None) -> tuple[str, str]:
    """Return the role and name in a `getpeercert()` result; empty strings if there is no certificate."""
    parts = {key: value for part in (peer_cert or {}).get("subject", ()) for key, value in part}
    return parts.get("organizationalUnitName", ""), parts.get("commonName", "")


def require_certificate(peer_cert: Mapping[str, Any] | None, principal: Principal) -> None:
    """Raise a 403 `Problem` if a voter's token lacks a voter's certificate, or a worker's token that worker's.

    Other roles need none. Voters share one token, so their names are checked against the hello instead.
    """
    required_role = _ROLES.get(principal.role)
    role, name = certificate_subject(peer_cert)
    if required_role is None or (role == required_role and (required_role == "voter" or name == principal.name)):
        return
    expected_holder = "a voter" if required_role == "voter" else principal.name
    presented = f"that of the {role} {name}" if name else "none"
    detail = f"This token requires the certificate of {expected_holder}, but the client presented {presented}; correct its [tls] section."
    raise Problem(403, "Forbidden", detail, "not_done")
