"""Certificate renewal for workers, served by every voter's admission listener."""

from collections.abc import Callable
from typing import Final

from fencepost.cluster.http.listener import Reply, Request, Route
from fencepost.cluster.http.problem import Problem

PATH: Final = "/v1/certificate"
PEM: Final = "application/x-pem-file"


def certificate_route(
    issue: Callable[[str, bytes], bytes] | None, is_from_worker: Callable[[str, bytes], bool]
) -> Route:
    """Return the route that exchanges a worker's PEM signing request for a certificate.

    Args:
        issue: signs (worker name, request) or raises `ValueError`. None if TLS is not configured.
        is_from_worker: checks the proof in a request without a client certificate, given the same arguments.
    """

    async def issue_certificate(request: Request) -> Reply:
        """Issue a PEM certificate for the caller's signing request; 400 if it is invalid or TLS is off."""
        if issue is None:
            raise Problem(
                400, "Bad Request", "This voter has no [tls] section and cannot issue certificates.", "not_done"
            )
        if request.lacks_certificate and not is_from_worker(request.principal.name, request.body):
            detail = (
                f"This token requires the certificate of {request.principal.name}, or a request signed with the key of"
                " an expired one from a trusted CA; see docs/how-to/tls.md to issue a new one."
            )
            raise Problem(403, "Forbidden", detail, "not_done")
        try:
            return Reply(body=issue(request.principal.name, request.body), content_type=PEM)
        except ValueError as error:
            raise Problem(400, "Bad Request", f"No certificate was issued: {error}.", "not_done") from None

    return Route("POST", PATH, issue_certificate, checks_holder=True)
