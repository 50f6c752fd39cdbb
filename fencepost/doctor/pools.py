"""Compares the pools that a worker's file names with those that it can serve."""

import hmac
from collections.abc import Iterator, Mapping, Sequence

from fencepost.doctor.facts import CredentialScope, NodeFacts, WorkerFacts
from fencepost.doctor.host_checks import Check
from fencepost.models.status.cluster import ALLOW_POOL_HINT, UNLIST_POOLS_HINT


def check_pools(facts: WorkerFacts, nodes: Sequence[NodeFacts]) -> Iterator[Check]:
    """Yield a failed check for each listed pool that the credential does not allow, and a note for the reverse.

    The allowed pools come from the running voters' responses and from local voter files.
    """
    allowed = {url: scope.pools for url, probe in facts.voters.items() if (scope := probe.decode(CredentialScope))}
    for node in nodes:
        for principal, token in node.config.principals:
            if hmac.compare_digest(token, facts.config.token):
                allowed[node.file.name] = principal.pools
    for pool in sorted(facts.config.pools or ()):
        if sources := ", ".join(name for name, pools in allowed.items() if pools is not None and pool not in pools):
            yield "pools", "wrong", f"its credential does not allow pool {pool} ({sources}): {ALLOW_POOL_HINT}"
    named = {pool for pools in allowed.values() for pool in pools or ()}
    if facts.config.pools is not None and (omitted := ", ".join(sorted(named - facts.config.pools))):
        yield "pools", "note", f"its credential allows {omitted}, which it does not list: {UNLIST_POOLS_HINT}"
    if facts.config.pools is None:  # otherwise, loading the file has compared `slots.pool` with it
        yield from _check_reservations(facts, allowed)


def _check_reservations(facts: WorkerFacts, allowed: Mapping[str, frozenset[str] | None]) -> Iterator[Check]:
    """Yield a check for each `slots.pool` entry whose slots no run can use. An undefined pool may be applied later."""
    scopes = filter(None, (probe.decode(CredentialScope) for probe in facts.voters.values()))
    defined = sorted({pool for scope in scopes for pool in scope.defined_pools})
    for pool in sorted(facts.config.slots.pools):
        problem = f"slots.pool.{pool} reserves slots for a pool that"
        if others := [pools for pools in allowed.values() if pools is not None and pool not in pools]:
            fix = f"correct the name (allowed: {', '.join(sorted(others[0])) or 'none'}), or {ALLOW_POOL_HINT}"
            yield "pools", "wrong", f"{problem} its credential does not allow: {fix}"
        elif defined and pool not in defined:
            fix = f"correct the name (defined: {', '.join(defined)}), or apply a [[pool]] with it"
            yield "pools", "note", f"{problem} is not defined: {fix}"
