"""Redeems a user's invitation in the browser.

The new token is shown before it is activated. A lost response therefore loses nothing, and the form can be sent again.
"""

import hashlib
import re
from typing import Final

from fencepost.client.aio import AsyncClient
from fencepost.config.invitation import Invitation
from fencepost.errors import Failure, InputError, Unauthenticated
from fencepost.models.access.credentials import JOIN_CLUSTER, JoinBody
from fencepost.runner.authorization import BROWSER_ROLES

TOKEN_BYTES: Final = 32
AUDITED_HOST: Final = "console"
_TOKEN: Final = re.compile(f"[0-9a-f]{{{2 * TOKEN_BYTES}}}")
_HEADER_VALUE: Final = re.compile("[!-~]{1,256}")
_SPENT: Final = {
    "invitation_ended": "the invitation has expired, so the token that was just shown is invalid",
    "invitation_used": (
        "the invitation was already used, so the token that was just shown is invalid."
        " Sign in with the token that you saved the first time. If you have none, someone else may have used it"
    ),
}


def decode_invitation(text: str) -> Invitation:
    """Decode an invitation; raise InputError if it is damaged or must be redeemed on a host."""
    invitation = Invitation.decode(text)
    if not _HEADER_VALUE.fullmatch(invitation.secret):
        raise InputError("the invitation is damaged; copy it again")
    if invitation.role not in BROWSER_ROLES:
        raise InputError(f"this invitation is for a {invitation.role} credential; it can only be redeemed on a host")
    return invitation


async def activate_token(voters: AsyncClient, invitation: Invitation, token: str, key: str) -> None:
    """Register a token with the console's own voters, whatever addresses the invitation lists. Idempotent.

    Raises:
        InputError: the token can never be activated: the invitation is spent, or the console did not generate it.
        Failure: this request did not activate it, but another may.
        Uncertain: it may be active.
    """
    if not _TOKEN.fullmatch(token):
        raise InputError("the token was altered; paste the invitation again")
    call = JOIN_CLUSTER.call(JoinBody(hashlib.sha256(token.encode()).hexdigest(), AUDITED_HOST))
    renewal = f"ask an operator to rotate the credential {invitation.name}, which gives a new invitation"
    try:
        await voters.change(call, invitation.secret.encode(), key, sent_before=False)
    except Unauthenticated:
        raise InputError(f"the invitation was replaced or revoked, or is for another cluster; {renewal}") from None
    except Failure as error:
        if error.code not in _SPENT:
            raise
        raise InputError(f"{_SPENT[error.code]}; {renewal}") from None
