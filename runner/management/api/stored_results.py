"""Decides who may receive a stored result. Idempotency keys appear in logs and scripts, so a key grants no access.

All credentials share one set of keys, so that a change is not repeated when another one retries it. A retry by the
credential that made the change skips the checks that the current state could now fail: its run may have been pruned, or
its schedule given another target. Any other restricted credential must pass the access checks of a first request.

A result from before cluster version 10 names no caller. It is withheld only where its namespace is known to be hidden.
"""

from typing import Final

from fencepost.cluster.http.auth import INVITED, Principal
from fencepost.runner.checkpoint.apply.access.target_scope import ScopeCheck
from fencepost.runner.checkpoint.apply.idempotency import STORED_PROBLEM
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.credential_ops import JoinCredential
from fencepost.runner.checkpoint.ops.management_ops import AttestHostOp, AttestIncarnationOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.transaction import Commit

KEY_REUSED: Final = OpResult("refused", "key_reused")
DEPENDS_ON_CALLER: Final = (AttestHostOp, AttestIncarnationOp, JoinCredential)
"""From another credential, the same body is another request: it covers other namespaces, or has another invitation."""


def needs_access_check(principal: Principal, result: OpResult) -> bool:
    """Return whether a restricted credential has found the result of another. A rotation keeps a credential's name."""
    is_restricted = principal.namespaces is not None or principal.role == INVITED
    return is_restricted and result.caller not in {None, principal.name}


def may_replace_not_found(principal: Principal, refusal: OpResult) -> bool:
    """Return whether a key's refusal may be sent instead of a 404, which is also the response for a hidden run."""
    if principal.namespaces is None or not refusal.again:
        return True
    if refusal.caller is None:
        return STORED_PROBLEM in refusal.detail  # any other refusal can describe the run
    return refusal.caller == principal.name


def scope_refusal(commit: Commit, principal: Principal, op: Op) -> OpResult | None:
    """Return the refusal that the credential's target patterns would give a new operation, or None."""
    return None if principal.targets is None else ScopeCheck(commit, principal.targets).check_change(op)
