"""Decodes the replies that carry claims. An item from a newer release does not affect the other items."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from fencepost.log import get_logger
from fencepost.worker.protocol import Answers, Claim, Orphan, OutputWanted, PollReply, Stop
from fencepost.worker.protocol.frozen_target import UNREADABLE

_ITEMS: Final[Mapping[str, type]] = {
    "claims": Claim,
    "stops": Stop,
    "wanted": OutputWanted,
    "orphans": Orphan,
    "adopted": Orphan,
}


_reply_decoder: Final = msgspec.json.Decoder(PollReply)
_answers_decoder: Final = msgspec.json.Decoder(Answers)
_log = get_logger("worker.polling")


def read_poll_reply(raw: bytes) -> PollReply:
    """Decode a poll reply, dropping items that this release cannot read.

    A claim with an unreadable target gets a placeholder that is never launched, so its run is returned with a reason.

    Raises:
        msgspec.MsgspecError: the body is not a poll reply.
    """
    try:
        return _reply_decoder.decode(raw)
    except msgspec.ValidationError:
        fields = msgspec.json.decode(raw, type=dict[str, Any])
        items = {name: list(_readable_items(fields.get(name), item_type)) for name, item_type in _ITEMS.items()}
        return msgspec.convert({**fields, **items}, PollReply)


def read_answers(raw: bytes) -> Answers:
    """Decode the reply to a batch, without its offers if this release cannot read them. Raises as `read_poll_reply`."""
    try:
        return _answers_decoder.decode(raw)
    except msgspec.ValidationError:
        fields = msgspec.json.decode(raw, type=dict[str, Any])
        fields.pop("offers", None)
        return msgspec.convert(fields, Answers)


def _readable_items(items: object, item_type: type) -> Iterator[object]:
    """Yield the items that are valid as `item_type`, and log the others. Claims may get a placeholder target."""
    for item in items if isinstance(items, list) else ():
        try:
            msgspec.convert(item, item_type)
            yield item
        except msgspec.ValidationError as fault:
            if item_type is Claim and (placeholder := _with_placeholder_target(item)) is not None:
                yield placeholder
            else:
                _log.warning("ignored an unreadable item in a poll reply", what=item_type.__name__, why=str(fault))


def _with_placeholder_target(claim: object) -> object | None:
    """Replace a claim's target with the `UNREADABLE` placeholder; return None if the claim is still invalid."""
    if not isinstance(claim, dict):
        return None
    placeholder = {**claim, "target": msgspec.to_builtins(UNREADABLE), "endpoint": None}
    try:
        msgspec.convert(placeholder, Claim)
    except msgspec.ValidationError:
        return None
    return placeholder
