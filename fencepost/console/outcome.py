"""Asks for a change, or for many alike, and says how that ended: done, not done, or not known."""

import asyncio
import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

from fencepost.client.decoding import decode
from fencepost.client.formatting import replay_command
from fencepost.console.account import Account
from fencepost.console.actions import Action
from fencepost.console.words import without_commands
from fencepost.errors import Failure, Uncertain, Unrecognised
from fencepost.models.changes import SkippedMeanwhile

CONCURRENCY: Final = 20
MAX_REASONS: Final = 3


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a change ended.

    Attributes:
        lead: in a few words.
        says: what that means, or why.
        skipped: after an attestation, the occurrences skipped meanwhile, with the command that runs them.
    """

    kind: Literal["done", "not_done", "unknown"]
    lead: str
    says: str = ""
    skipped: tuple[Mapping[str, Any], ...] = ()


async def perform(act: Action, fields: Mapping[str, str], key: str, account: Account) -> Outcome:
    """Ask for what a form says, under a key; of several, for each under a key of its own that follows from that one.

    Idempotent: a repeat with the same key and fields does each once at most.

    Raises:
        Unrecognised: the credential is not valid any more.
    """
    if act.several is None:
        return await _perform_one(act, fields, key, account)
    turns, several = asyncio.Semaphore(CONCURRENCY), act.several

    async def each(value: str) -> Outcome:
        async with turns:
            return await _perform_one(act, {**fields, several: value}, derive_key(key, value), account)

    return combine(await asyncio.gather(*map(each, fields.get(several, "").split(","))))


def derive_key(key: str, value: str) -> str:
    """Return the key of one of many changes: of the same moment, and the same for the same question."""
    drawn = hashlib.sha256(f"{key} {value}".encode()).hexdigest()
    return f"{key[:15]}{drawn[:3]}{key[18:20]}{drawn[3:6]}-{drawn[6:18]}"  # what a UUID draws, and no more


def combine(found: Sequence[Outcome]) -> Outcome:
    """Return how many changes ended as a whole; one that nobody knows of makes the whole unknown."""
    kinds = Counter(each.kind for each in found)
    why = Counter(each.says for each in found if each.kind == "not_done").most_common(MAX_REASONS)
    says = " ".join(f"{count} not done: {reason}" for reason, count in why)
    if len(found) == 1:
        return found[0]
    if kinds["unknown"]:
        return Outcome(
            "unknown", f"{kinds['unknown']} of {len(found)} not known.", f"{kinds['done']} done. {says}".strip()
        )
    if kinds["done"]:
        lead = f"All {len(found)} done." if kinds["done"] == len(found) else f"{kinds['done']} of {len(found)} done."
        return Outcome("done", lead, says)
    return Outcome("not_done", "None done.", says)


async def _perform_one(act: Action, fields: Mapping[str, str], key: str, account: Account) -> Outcome:
    try:
        answer = await account.change(act.path, act.body(fields), key, fields.get("because", "").strip())
    except KeyError as missing:
        return Outcome("not_done", "Not done.", f"The form does not say {missing}.")
    except Unrecognised:
        raise
    except Failure as fault:
        return Outcome("not_done", "Not done.", without_commands(str(fault)))
    except Uncertain as fault:
        return Outcome("unknown", "Not known.", without_commands(str(fault)))
    if why := act.undone(answer.json):
        return Outcome("not_done", "Not run.", why)
    skipped = tuple(
        {**each, "command": replay_command(decode(each, SkippedMeanwhile))} for each in answer.json.get("skipped", ())
    )
    return Outcome("done", "Done.", act.told(answer.json), skipped)
