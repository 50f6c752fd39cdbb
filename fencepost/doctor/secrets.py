"""Explains why a worker or client secret does not work, where the advice for files would not apply."""

from collections.abc import Mapping
from http import HTTPStatus

from fencepost.doctor.facts import Probe
from fencepost.doctor.host_checks import Check
from fencepost.manual import cite


def find_secret_problem(probes: Mapping[str, Probe]) -> Check | None:
    """Return a failed check if every address refuses the connection, or all that respond reject the token."""
    rotate = f"rotate the secret, as in {cite('docs/jobs/production.md')}"
    if all(each.outcome == "refused" for each in probes.values()):
        fix = f"start those services and check the firewall; if their addresses have changed, {rotate}"
        return "voters", "wrong", f"connection refused at {', '.join(probes)}: {fix}"
    if {each.status for each in probes.values() if each.status} == {HTTPStatus.UNAUTHORIZED}:
        fix = f"deploy the current value, or check `fencepost credentials` on a voter's host and {rotate}"
        return "credentials", "wrong", f"the cluster rejects its token, which may be rotated or revoked: {fix}"
    return None
