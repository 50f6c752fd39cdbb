"""Adds, rotates, revokes and redeems replicated credentials."""

import sqlite3
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Credential, Invited
from fencepost.runner.checkpoint.tables import credentials
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import NAME, instant_text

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
        invited=Invited.OPEN,
        invited_by=op.operation.principal,
        invited_until_ms=commit.now_ms + INVITATION_TTL_MS,
    )
    return _store_invitation(commit, op, created)


def rotate(commit: Commit, op: RotateCredential) -> OpResult:
    """Create a new invitation. The current token stays valid until `ROTATION_GRACE_MS` after that is redeemed.

    The invitation replaces any earlier one and is audited. A missing or unmanageable credential is refused.
    """
    found = _find_manageable(commit, op)
    if isinstance(found, OpResult):
        return found
    renewed = replace(
        found,
        invitation=op.invitation,
        invited=Invited.OPEN,
        invited_by=op.operation.principal,
        invited_until_ms=commit.now_ms + INVITATION_TTL_MS,
    )
    return _store_invitation(commit, op, renewed)


def revoke(commit: Commit, op: RevokeCredential) -> OpResult:
    """Revoke a credential, or only its previous token. A revoked worker's attempts are treated as lost.

    Unused invitations created by the credential expire too, because they would let its holder back in.
    The change is audited. A full revocation deletes the credential and lists those that joined through it.
    """
    found = _find_manageable(commit, op)
    if isinstance(found, OpResult):
        return found
    if op.older:
        _store_credential(commit, replace(found, older=None, older_until_ms=None))
        _audit(commit, op.operation.principal, "revoke", found, Fact("credential", "older_token"), to_state="joined")
        return OpResult("done", detail={"credential": op.name, "had_older": found.older is not None})
    credentials.delete(commit.db, op.name)
    _mark_changed(commit, op.name)
    _audit(commit, op.operation.principal, "revoke", found, to_state="revoked")
    open_attempts = credentials.count_open_attempts(commit.tables, op.name) if found.role == "worker" else None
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


def join(commit: Commit, op: JoinCredential) -> OpResult:
    """Redeem an invitation for the first host that presents it. That host may retry.

    The host's token becomes current; any previous token stays valid for `ROTATION_GRACE_MS`.
    Other hosts are refused, and the first such refusal is recorded in the audit log.
    """
    refused = join_refusal(commit.tables, op, commit.now_ms)
    if refused is not None:
        return refused
    name = op.operation.principal
    found = credentials.by_name(commit.tables, name)
    assert found is not None, "else it is refused"
    if found.invited is not Invited.OPEN:
        return _join_with_used_invitation(commit, op, found)
    joined = replace(
        found,
        digest=op.digest,
        joined_ms=commit.now_ms,
        invited=Invited.USED,
        older=found.digest,
        older_until_ms=None if found.digest is None else commit.now_ms + ROTATION_GRACE_MS,
    )
    _store_credential(commit, joined)
    _audit(commit, name, "join", found, Fact("credential", "joined", host=op.host), to_state="joined")
    return OpResult("done", detail={"credential": name})


def join_refusal(tables: sqlite3.Connection, op: JoinCredential, now_ms: int) -> OpResult | None:
    """Return the refusal of a join if it needs no write; None if the join succeeds or must be audited."""
    found = credentials.by_name(tables, op.operation.principal)
    if found is None or found.invitation != op.invitation:
        return OpResult("refused", "no_such_invitation")
    if found.invited is not Invited.OPEN:
        is_known = found.invited is Invited.CONTESTED and op.digest != found.digest
        return OpResult("refused", "invitation_used") if is_known else None
    if not _is_redeemable(found, now_ms):
        return OpResult("refused", "invitation_ended")
    if any(op.digest in {each.digest, each.older} for each in credentials.list_all(tables)):
        return OpResult("refused", "value_taken")
    return None


def _is_redeemable(credential: Credential, now_ms: int) -> bool:
    """Return whether the credential's invitation is open and has not expired."""
    return credential.invited is Invited.OPEN and now_ms < credential.invited_until_ms


def _join_with_used_invitation(commit: Commit, op: JoinCredential, found: Credential) -> OpResult:
    """Acknowledge a repeat of the same join; otherwise mark the invitation contested, audit it and refuse."""
    if op.digest == found.digest:
        return OpResult("done", again=True, detail={"credential": found.name})
    _store_credential(commit, replace(found, invited=Invited.CONTESTED))
    fact = Fact("credential", "invitation_used", host=op.host)
    _audit(commit, found.name, "join", found, fact, to_state="contested")
    return OpResult("refused", "invitation_used")


def _find_manageable(commit: Commit, op: RotateCredential | RevokeCredential) -> Credential | OpResult:
    """Return the named credential, or a refusal if it is missing or the caller may not manage its role."""
    found = credentials.by_name(commit.tables, op.name)
    if found is None:
        return OpResult("refused", "no_such_credential")
    return found if found.role in op.hands_out else OpResult("refused", "role_not_yours", detail={"role": found.role})


def _store_invitation(commit: Commit, op: AddCredential | RotateCredential, credential: Credential) -> OpResult:
    """Store and audit the invited credential; return a result with its scope and the invitation's expiry."""
    _store_credential(commit, credential)
    action = "add" if isinstance(op, AddCredential) else "rotate"
    _audit(commit, op.operation.principal, action, credential, to_state="invited")
    assert credential.invited_until_ms is not None, "it has an invitation"
    until = instant_text(credential.invited_until_ms)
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
}
