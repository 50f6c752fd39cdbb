"""Credentials: list, add, rotate, revoke, join and change pools."""

import sqlite3
from typing import Final

from msgspec import UNSET

from fencepost.cluster.http.auth import Principal, bearer_token_digest
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.access.credentials import (
    ADD_CREDENTIAL,
    JOIN_CLUSTER,
    REVOKE_CREDENTIAL,
    ROTATE_CREDENTIAL,
    SET_WORKER_POOLS,
    AddCredentialBody,
    JoinBody,
    RevokeCredentialBody,
    RotateCredentialBody,
    WorkerPoolsBody,
)
from fencepost.models.access.scope import pattern_error
from fencepost.models.queries import LIST_CREDENTIALS, NoQuery
from fencepost.runner.authorization import GRANTABLE_ROLES
from fencepost.runner.checkpoint.apply.access.credentials import join_refusal
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
    SetWorkerPools,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.parameters import body_without_query
from fencepost.runner.management.api.plain_line import is_one_plain_line
from fencepost.runner.management.api.ports import JoinConfig, Voter
from fencepost.runner.management.api.replies import json_reply
from fencepost.runner.management.api.request_kinds import Change, OwnerRequest, ParsedRequest
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.credentials import scan_credentials

router: Final = Router()


def _require_unused_name(_: sqlite3.Connection, voter: Voter, __: Principal, op: AddCredential) -> None:
    """Reject the name of a voter or a file-based credential, which would make the audit log ambiguous."""
    if op.name in {principal.name for principal in voter.bearers.local_principals} | {
        each.name for each in voter.node.status().voters
    }:
        detail = f"{op.name!r} is the name of a voter, or of a credential in the voters' files; choose another name."
        raise Problem(409, "Conflict", detail, "not_done", code="name_reserved")


def _known_join_refusal(db: sqlite3.Connection, op: JoinCredential) -> OpResult | None:
    """Return the refusal that stored state implies for a join; None if there is none or its key has a result.

    Refusing without a write keeps retries from filling the disks.
    """
    is_retry = queries.stored_result(db, op.operation.key) is not None
    return None if is_retry else join_refusal(db, op, queries.head(db).now_ms)


@router.get(LIST_CREDENTIALS)
def get_credentials(request: Request, _query: NoQuery) -> ParsedRequest:
    """Parse a request to list credentials, which only the owner can answer."""

    async def answer(voter: Voter) -> Reply:
        return json_reply(await voter.scan(request.principal, scan_credentials(voter.bearers.local_principals)))

    return OwnerRequest(answer)


@router.post(ADD_CREDENTIAL, precondition=_require_unused_name)
def post_add_credential(request: Request) -> ParsedRequest:
    """Parse a request to add a credential by invitation; reject invalid scopes and roles the caller cannot grant."""
    body, principal = body_without_query(request, AddCredentialBody), request.principal
    if body.role not in GRANTABLE_ROLES[principal.role]:
        grantable = " or ".join(GRANTABLE_ROLES[principal.role])
        detail = f"A credential of role {principal.role!r} can add the role {grantable}, but not {body.role[:64]!r}."
        raise Problem(403, "Forbidden", detail, "not_done")
    if body.pools is not None and body.role != "worker":
        raise parameters.bad_request("Only a worker has pools.")
    if body.targets is not None and (body.role != "operator" or body.namespaces is None):
        raise parameters.bad_request("targets requires the operator role and a list of namespaces.")
    if error := pattern_error(body.targets or ()):
        raise parameters.bad_request(f"{error}.")
    targets = UNSET if body.targets is None else tuple(body.targets)
    namespaces, pools = (None if names is None else tuple(names) for names in (body.namespaces, body.pools))
    return Change(
        lambda operation, _: AddCredential(
            operation, body.name, body.role, namespaces, pools, body.invitation, targets, body.rate_limit or UNSET
        ),
        join_fields=JoinConfig.for_invitation,
    )


@router.post(ROTATE_CREDENTIAL)
def post_rotate_credential(request: Request) -> ParsedRequest:
    body, principal = body_without_query(request, RotateCredentialBody), request.principal
    return Change(
        lambda operation, _: RotateCredential(operation, body.name, body.invitation, GRANTABLE_ROLES[principal.role]),
        join_fields=JoinConfig.for_invitation,
    )


@router.post(REVOKE_CREDENTIAL)
def post_revoke_credential(request: Request) -> ParsedRequest:
    """Parse a request to revoke a credential or, with `older`, only its previous token."""
    body, principal = body_without_query(request, RevokeCredentialBody), request.principal
    return Change(
        lambda operation, _: RevokeCredential(operation, body.name, body.older, GRANTABLE_ROLES[principal.role])
    )


@router.post(SET_WORKER_POOLS)
def post_worker_pools(request: Request) -> ParsedRequest:
    body, principal = body_without_query(request, WorkerPoolsBody), request.principal
    pools = tuple(sorted(set(body.pools)))
    return Change(lambda operation, _: SetWorkerPools(operation, body.name, pools, GRANTABLE_ROLES[principal.role]))


@router.post(JOIN_CLUSTER, known_refusal=_known_join_refusal)
def post_join(request: Request) -> ParsedRequest:
    """Parse a request to redeem the invitation sent as bearer token, registering the digest of a new token."""
    body = body_without_query(request, JoinBody)
    if not is_one_plain_line(body.host):
        raise parameters.bad_request("host is not one line of plain text.")
    invitation = bearer_token_digest(request.headers["authorization"].encode("utf-8", "surrogateescape")).hex()
    return Change(
        lambda operation, _: JoinCredential(operation, invitation, body.digest, body.host),
        join_fields=lambda config: config.for_join(request.principal.name, body.certificate_request),
    )
