"""Stores and reads the fact of an audit event."""

from typing import Final

import msgspec

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint import legacy_text
from fencepost.runner.checkpoint.records import Event

# Every run has a claim and a permit, so their events store no fact: the attempt's row already has the fields.
SELECT_EVENTS: Final = """
    SELECT revision, ordinal, at_ms, actor, run_id, attempt, op, from_state, to_state, run_state, why, evidence,
        IIF(op != 'claim' AND op != 'admit', fact, (
            SELECT IIF(
                op = 'claim',
                json_object('code', 'claimed', 'worker', worker, 'incarnation', incarnation),
                json_object('code', 'permitted', 'token', token)
            ) FROM attempts WHERE attempts.run_id = events.run_id AND n = events.attempt
        ))
    FROM events"""

_encoder = msgspec.json.Encoder(order="sorted")  # the bytes must not depend on the order of the class's fields
_decoder = msgspec.json.Decoder(Fact)


def encode_fact(fact: Fact) -> str:
    return _encoder.encode(fact).decode()


def fact_of(event: Event) -> Fact | None:
    """Return the fact of an event of any cluster version; None if its columns already say everything."""
    if event.fact is None:
        return legacy_text.parse_event(event.op, event.why, event.evidence)
    return _decoder.decode(event.fact)
