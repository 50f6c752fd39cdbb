"""Adds, rotates, revokes and redeems replicated credentials, and changes their pools."""

import sqlite3
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.access import value_changes
from fencepost.runner.checkpoint.credential_record import Credential, InvitationState
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
    SetWorkerPools,
)
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import NAME, format_timestamp

MAX_CREDENTIALS: Final = 1_000
INVITATION_TTL_MS: Final = 3_600_000
"""Lifetime of an invitation."""
ROTATION_GRACE_MS: Final = 86_400_000
"""How long the previous token stays valid after a rotation."""


def add(commit: Commit, op: AddCredential) -> OpResult:
    """Create and audit a credential with an invitation but no token; refuse a bad or taken name, or too many."""
    if not all(map(NAME.fullmatch, (op.name, *(op.namespaces or ()), *(op.pools or ())))):
        return OpResult("refused", "bad_name")
    existing = credentials.list_all(commit.tables)
    if any(each.name == op.name for each in existing):
        return OpResult("refused", "credential_exists")
    if len(existing) >= MAX_CREDENTIALS:
        return OpResult("refused", "too_many_credentials")
    created = Credential(
        name=op.name,
        role=op.role,
        namespaces=op.namespaces,
        pools=op.pools,
        targets=None if op.targets is UNSET else op.targets,
        rate_limit=None if op.rate_limit is UNSET else op.rate_limit,
        added_ms=commit.now_ms,
        added_by=op.operation.principal,
        invitation=op.invitation,
        invited=InvitationState.OPEN,
        invited_by=op.operation.principal,
        invited_until_ms=commit.now_ms + INVITATION_TTL_MS,
    )
    return _store_invitation(commit, op, created)


def rotate(commit: Commit, op: RotateCredential) -> OpResult:
    """Create a new invitation. The current token stays valid until `ROTATION_GRACE_MS` after that is redeemed.

    The invitation replaces any earlier one and is audited. A missing or unmanageable credential is refused.
    """
    stored = _find_manageable(commit, op)
    if isinstance(stored, OpResult):
        return stored
    renewed = replace(
        stored,
        invitation=op.invitation,
        invited=InvitationState.OPEN,
        invited_by=op.operation.principal,
        invited_until_ms=commit.now_ms + INVITATION_TTL_MS,
    )
    return _store_invitation(commit, op, renewed)


def revoke(commit: Commit, op: RevokeCredential) -> OpResult:
    """Revoke a credential, or only its previous token. A revoked worker's attempts are treated as lost.

    Unused invitations created by the credential expire too, because they would let its holder back in.
    The change is audited. A full revocation deletes the credential and lists those that joined through it.
    """
    stored = _find_manageable(commit, op)
    if isinstance(stored, OpResult):
        return stored
    if op.older:
        _store_credential(commit, replace(stored, older=None, older_until_ms=None))
        _audit(commit, op.operation.principal, "revoke", stored, Fact("credential", "older_token"), to_state="joined")
        return OpResult("done", detail={"credential": op.name, "had_older": stored.older is not None})
    credentials.delete(commit.db, op.name)
    _mark_changed(commit, op.name)
    _audit(commit, op.operation.principal, "revoke", stored, to_state="revoked")
    open_attempts = credentials.count_open_attempts(commit.tables, op.name) if stored.role == "worker" else None
    invited = [each for each in credentials.list_all(commit.tables) if op.name in {each.added_by, each.invited_by}]
    unused = [each for each in invited if each.invited_by == op.name and _is_redeemable(each, commit.now_ms)]
    for each in unused:
        _store_credential(commit, replace(each, invited_until_ms=commit.now_ms))
        fact = Fact("credential", "invitation", invited_by=op.name)
        _audit(commit, op.operation.principal, "revoke", each, fact, to_state="uninvited")
    return OpResult(
        "done",
        detail={
            "credential": op.name,
            "open_attempts": open_attempts,
            "uninvited": [each.name for each in unused],
            "let_in": [each.name for each in invited if each.digest is not None],
        },
    )


def set_pools(commit: Commit, op: SetWorkerPools) -> OpResult:
    """Replace and audit a worker's pools. Pools are checked only up to the permit, so running attempts continue."""
    stored = _find_manageable(commit, op)
    if isinstance(stored, OpResult):
        return stored
    if stored.role != "worker":
        return OpResult("refused", "not_a_worker")
    if not all(map(NAME.fullmatch, op.pools)):
        return OpResult("refused", "bad_name")
    changed = replace(stored, pools=op.pools)
    _store_credential(commit, changed)
    changes = value_changes.compare({"pools": stored.pools or "all"}, {"pools": op.pools})
    fact = Fact("credential", changes=changes if commit.has(Feature.VALUE_CHANGES) else None)
    _audit(commit, op.operation.principal, "replace", changed, fact, to_state="pools_changed")
    return OpResult("done", detail={"credential": op.name, "pools": op.pools})


def join(commit: Commit, op: JoinCredential) -> OpResult:
    """Redeem an invitation for the first host that presents it. That host may retry.

    The host's token becomes current; any previous token stays valid for `ROTATION_GRACE_MS`.
    Other hosts are refused, and the first such refusal is recorded in the audit log.
    """
    refused = join_refusal(commit.tables, op, commit.now_ms)
    if refused is not None:
        return refused
    name = op.operation.principal
    stored = credentials.by_name(commit.tables, name)
    assert stored is not None, "else it is refused"
    if stored.invited is not InvitationState.OPEN:
        return _join_with_used_invitation(commit, op, stored)
    joined = replace(
        stored,
        digest=op.digest,
        joined_ms=commit.now_ms,
        invited=InvitationState.USED,
        older=stored.digest,
        older_until_ms=None if stored.digest is None else commit.now_ms + ROTATION_GRACE_MS,
    )
    _store_credential(commit, joined)
    _audit(commit, name, "join", stored, Fact("credential", "joined", host=op.host), to_state="joined")
    return OpResult("done", detail={"credential": name})


def join_refusal(tables: sqlite3.Connection, op: JoinCredential, now_ms: int) -> OpResult | None:
    """Return the refusal for an unknown, expired or already contested invitation, or a token in use; else None.

    Writes nothing. The first reuse of an invitation by another host returns None, because `join` must audit it.
    """
    stored = credentials.by_name(tables, op.operation.principal)
    if stored is None or stored.invitation != op.invitation:
        return OpResult("refused", "no_such_invitation")
    if stored.invited is not InvitationState.OPEN:
        is_known = stored.invited is InvitationState.CONTESTED and op.digest != stored.digest
        return OpResult("refused", "invitation_used") if is_known else None
    if not _is_redeemable(stored, now_ms):
        return OpResult("refused", "invitation_ended")
    if any(op.digest in {each.digest, each.older} for each in credentials.list_all(tables)):
        return OpResult("refused", "value_taken")
    return None


def _is_redeemable(credential: Credential, now_ms: int) -> bool:
    """Return whether the credential's invitation is open and has not expired."""
    return credential.invited is InvitationState.OPEN and now_ms < credential.invited_until_ms


def _join_with_used_invitation(commit: Commit, op: JoinCredential, stored: Credential) -> OpResult:
    """Acknowledge a repeat of the same join; otherwise mark the invitation contested, audit it and refuse."""
    if op.digest == stored.digest:
        return OpResult("done", again=True, detail={"credential": stored.name})
    _store_credential(commit, replace(stored, invited=InvitationState.CONTESTED))
    fact = Fact("credential", "invitation_used", host=op.host)
    _audit(commit, stored.name, "join", stored, fact, to_state="contested")
    return OpResult("refused", "invitation_used")


def _find_manageable(commit: Commit, op: RotateCredential | RevokeCredential | SetWorkerPools) -> Credential | OpResult:
    """Return the named credential, or a refusal if it is missing or the caller may not manage its role."""
    stored = credentials.by_name(commit.tables, op.name)
    if stored is None:
        return OpResult("refused", "no_such_credential")
    return (
        stored if stored.role in op.hands_out else OpResult("refused", "role_not_yours", detail={"role": stored.role})
    )


def _store_invitation(commit: Commit, op: AddCredential | RotateCredential, credential: Credential) -> OpResult:
    """Store and audit the invited credential; return a result with its scope and the invitation's expiry."""
    _store_credential(commit, credential)
    action = "add" if isinstance(op, AddCredential) else "rotate"
    _audit(commit, op.operation.principal, action, credential, to_state="invited")
    assert credential.invited_until_ms is not None, "it has an invitation"
    until = format_timestamp(credential.invited_until_ms)
    scope = {"role": credential.role, "namespaces": credential.namespaces, "pools": credential.pools}
    return OpResult("done", detail={"credential": credential.name, **scope, "until": until})


def _store_credential(commit: Commit, credential: Credential) -> None:
    """Store a credential at the commit's revision, and mark it as changed."""
    credentials.put(commit.db, replace(credential, revision=commit.revision))
    _mark_changed(commit, credential.name)


def _mark_changed(commit: Commit, name: str) -> None:
    """Add a credential to the commit's changes, and flag the credentials for reloading."""
    commit.cache.credentials_changed = True
    commit.mark_changed(f"credential:{name}")


def _audit(
    commit: Commit, actor: str, action: str, credential: Credential, fact: Fact | None = None, *, to_state: str
) -> None:
    """Add an audit event with the credential's name, role and scope."""
    scope = {"pools": credential.pools, "namespaces": credential.namespaces, "targets": credential.targets}
    fact = replace(fact or Fact("credential"), name=credential.name, role=credential.role, **scope)
    commit.audit(Cause(actor, action, fact=replace(fact, rate_limit=credential.rate_limit)), to_state=to_state)


CHANGES: Final[Handlers] = {
    AddCredential: add,
    RotateCredential: rotate,
    RevokeCredential: revoke,
    JoinCredential: join,
    SetWorkerPools: set_pools,
}
