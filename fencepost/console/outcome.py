"""Performs an action and reports one of three outcomes: done, not done or unknown."""

import asyncio
import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

from fencepost.console.account import Account
from fencepost.console.actions import Action
from fencepost.errors import Failure, Unauthenticated, Uncertain
from fencepost.models.recovery import Attested, HostAttested, SkippedMeanwhile

CONCURRENCY: Final = 20
MAX_REASONS: Final = 3


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result shown to the user.

    Attributes:
        skipped: after an attestation, the occurrences missed meanwhile.
        is_final: the outcome is unknown, and a retry cannot settle it.
    """

    kind: Literal["done", "not_done", "unknown"]
    title: str
    detail: str = ""
    skipped: Sequence[SkippedMeanwhile] = ()
    is_final: bool = False


async def perform(action: Action[Any, Any], fields: Mapping[str, str], key: str, account: Account) -> Outcome:
    """Send the change or changes in a form. A repeat with the same key and fields applies each at most once.

    Raises:
        Unauthenticated: the credential is no longer valid.
    """
    if action.bulk_field is None:
        return await _perform_one(action, fields, key, account)
    semaphore, bulk_field = asyncio.Semaphore(CONCURRENCY), action.bulk_field

    async def perform_item(value: str) -> Outcome:
        """Perform the action on one selected item, with its own idempotency key, within the concurrency limit."""
        async with semaphore:
            return await _perform_one(action, {**fields, bulk_field: value}, derive_key(key, value), account)

    return combine_outcomes(await asyncio.gather(*map(perform_item, fields.get(bulk_field, "").split(","))))


def derive_key(key: str, value: str) -> str:
    """Derive a stable UUIDv7 for one item of a bulk action, with the timestamp of `key`."""
    digest = hashlib.sha256(f"{key} {value}".encode()).hexdigest()
    return f"{key[:15]}{digest[:3]}{key[18:20]}{digest[3:6]}-{digest[6:18]}"  # replaces only random bits


def combine_outcomes(outcomes: Sequence[Outcome]) -> Outcome:
    """Summarize a bulk action: unknown if any item is unknown, else done if any is done, else not done."""
    kinds = Counter(each.kind for each in outcomes)
    reasons = Counter(each.detail for each in outcomes if each.kind == "not_done").most_common(MAX_REASONS)
    detail = " ".join(f"{count} not done: {reason}" for reason, count in reasons)
    if len(outcomes) == 1:
        return outcomes[0]
    if kinds["unknown"]:
        title, detail = f"{kinds['unknown']} of {len(outcomes)} unknown.", f"{kinds['done']} done. {detail}".strip()
        return Outcome("unknown", title, detail, is_final=sum(each.is_final for each in outcomes) == kinds["unknown"])
    if kinds["done"]:
        title = (
            f"All {len(outcomes)} done."
            if kinds["done"] == len(outcomes)
            else f"{kinds['done']} of {len(outcomes)} done."
        )
        return Outcome("done", title, detail)
    return Outcome("not_done", "None done.", detail)


async def _perform_one(action: Action[Any, Any], fields: Mapping[str, str], key: str, account: Account) -> Outcome:
    """Submit one change built from the form; return done, not done or unknown. `Unauthenticated` propagates."""
    try:
        call = action.mutation.call(action.body(fields))
    except (KeyError, ValueError) as error:
        return Outcome("not_done", "Not done.", f"Missing or invalid form field: {error}.")
    try:
        result = (await account.change(call, key, fields.get("because", "").strip())).value_or_none
    except Unauthenticated:
        raise
    except Failure as error:
        return Outcome("not_done", "Not done.", error.summary)
    except Uncertain as error:
        return Outcome("unknown", "Outcome unknown.", str(error), is_final=error.is_final)
    if result and (reason := action.not_run(result)):
        return Outcome("not_done", "Not run.", reason)
    skipped = (result.skipped or ()) if isinstance(result, Attested | HostAttested) else ()
    return Outcome("done", "Done.", action.describe(result) if result else "", skipped)
