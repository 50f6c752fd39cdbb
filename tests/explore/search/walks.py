"""Search configurations, each covering one part of the protocol within bounds small enough to exhaust.

`test_search.py` runs the short ones, mostly in the gate, and pins their state counts, because a walk that lost some of
its steps would find nothing wrong either. `test_full_walks.py` runs the full ones.
"""

from dataclasses import replace
from typing import Final

from tests.explore.search.bounds import Bounds

_ONE: Final = Bounds("one", attempts=1, allowed=1)
_TWO: Final = Bounds("two", runs=2, attempts=1, allowed=1, incarnations=1)
_PLAIN: Final = replace(_ONE, ends="S", late_messages=False)
_REMOTE: Final = replace(_PLAIN, remote=True, elsewhere=True)
_WITNESS: Final = replace(_PLAIN, incarnations=1, witnesses=True)
_IDEMPOTENT: Final = Bounds("idempotent", idempotent=True, slots=2, ends="S", late_messages=False)
_EXIT: Final = replace(_IDEMPOTENT, name="exit", confirms_exits=True, on_unknown="prove", budget={"crash": 1})
_ONCE: Final = replace(
    _TWO, name="once", once=True, overlap="allow", concurrent=2, slots=2, ends="S", late_messages=False, timeouts=False
)

SHORT: Final = (
    replace(_ONE, remote=True, expiry=True, budget={"crash": 1, "cancel": 1}),
    Bounds("retry", incarnations=1, ends="F", late_messages=False, budget={"cancel": 1}),
    replace(
        _ONE,
        name="takeover",
        incarnations=1,
        ends="S",
        late_messages=False,
        budget={"cancel": 1, "takeover": 1, "stale": 1},
    ),
    replace(
        _ONE, name="ledger", ends="S", late_messages=False, budget={"crash": 1, "attest": 1, "wipe": 1, "clone": 1}
    ),
    replace(_ONE, name="wiped", ends="S", late_messages=False, budget={"crash": 1, "wipe": 1, "cancel": 1}),
    replace(_ONE, name="freeze", ends="S", late_messages=False, budget={"freeze": 1, "drain": 1, "attest": 1}),
    replace(_ONE, name="polls", incarnations=1, late_polls=True, ends="S", late_messages=False, budget={"takeover": 1}),
    replace(
        _ONE,
        name="keepers",
        keeps=True,
        on_unknown="prove",
        ends="S",
        late_messages=False,
        budget={"crash": 1, "hand_over": 1},
    ),
    replace(_TWO, name="release", on_unknown="release", ends="S", late_messages=False),
    replace(_TWO, name="overlap", ends="S", late_messages=False),
    replace(_TWO, name="line", batch=True, ends="S", late_messages=False),
    replace(_TWO, name="queue", overlap="queue_one", ends="S", late_messages=False),
    replace(_TWO, name="beside", overlap="allow", ends="S", late_messages=False),
    replace(_ONE, name="restore", incarnations=1, ends="S", late_messages=False, budget={"restore": 1}),
    Bounds("rerun", allowed=1, incarnations=1, ends="S", late_messages=False, budget={"rerun": 1, "attest": 1}),
    Bounds("webhook", webhook=True, ends="S", late_messages=False, budget={"crash": 1}),
    Bounds("exhausted", allowed=1, incarnations=1, ends="F", late_messages=False, timeouts=False),
    replace(_REMOTE, name="adopt", workers=2, incarnations=1, budget={"adopt": 1, "attest": 1}),
    replace(_PLAIN, name="sibling", keeps=True, on_unknown="prove", budget={"crash": 1, "adopt_ledger": 1}),
    replace(_PLAIN, name="power", on_unknown="prove", budget={"power_loss": 1}),
    replace(_REMOTE, name="outlives", on_unknown="prove", budget={"power_loss": 1}),
    replace(_WITNESS, name="compact", budget={"compact": 1, "repeat_claim": 1, "takeover": 1}),
    replace(_WITNESS, name="rollback", timeouts=False, budget={"revert": 1, "other_permit": 1}),
    replace(_PLAIN, name="rewind", runs=2, incarnations=1, timeouts=False, budget={"rewind": 1, "prune": 1}),
    replace(_PLAIN, name="offer-crash", budget={"offer": 1, "crash": 1}),
    replace(_PLAIN, name="offer-takeover", incarnations=1, late_messages=True, budget={"offer": 1, "takeover": 1}),
    replace(_PLAIN, name="offer-cancel", incarnations=1, expiry=True, budget={"offer": 1, "cancel": 1}),
    replace(_IDEMPOTENT, incarnations=1, budget={"attest": 1}),
    _EXIT,
    _ONCE,
)

FULL: Final = (
    replace(
        _ONE,
        name="one+",
        remote=True,
        expiry=True,
        incarnations=3,
        budget={"crash": 2, "cancel": 1, "attest": 2, "drain": 1},
    ),
    Bounds("retry+", expiry=True, budget={"crash": 1, "cancel": 1, "attest": 1}),
    replace(
        _ONE,
        name="keepers+",
        keeps=True,
        on_unknown="prove",
        incarnations=3,
        budget={"crash": 1, "hand_over": 1, "cancel": 1, "attest": 1, "takeover": 1},
    ),
    replace(_TWO, name="release+", on_unknown="release", budget={"cancel": 1}),
    replace(_ONE, name="takeover+", budget={"crash": 1, "cancel": 1, "attest": 1, "takeover": 1, "stale": 1}),
    replace(
        _ONE,
        name="ledger+",
        incarnations=3,
        workers=2,
        budget={"crash": 1, "attest": 1, "wipe": 1, "clone": 1, "cancel": 1},
    ),
    replace(_ONE, name="freeze+", budget={"freeze": 1, "drain": 1, "attest": 1, "takeover": 1, "crash": 1}),
    replace(_ONE, name="polls+", late_polls=True, budget={"takeover": 1, "cancel": 1, "crash": 1}),
    replace(_TWO, name="overlap+", budget={"cancel": 1}),
    replace(_TWO, name="line+", batch=True, workers=2, budget={"cancel": 1}),
    replace(_TWO, name="retired", ends="S", late_messages=False, budget={"attest": 1}),
    replace(_TWO, name="previous", overlap="cancel_previous", ends="S", late_messages=False),
    replace(_TWO, name="previous+", overlap="cancel_previous", budget={"attest": 1}),
    replace(_TWO, name="queue+", runs=3, overlap="queue_one", ends="S", late_messages=False),
    replace(_TWO, name="beside+", overlap="allow", concurrent=2, budget={"cancel": 1}),
    replace(_ONE, name="restore+", attempts=2, budget={"restore": 1, "crash": 1, "cancel": 1, "attest": 1}),
    Bounds("redeliver", webhook=True, incarnations=1, ends="SF", budget={"redeliver": 1}),
    Bounds("webhook+", webhook=True, ends="SF", expiry=True, budget={"crash": 1, "cancel": 1}),
    replace(
        _REMOTE,
        name="adopt+",
        workers=2,
        incarnations=1,
        late_messages=True,
        budget={"adopt": 2, "cancel": 1, "crash": 1},
    ),
    replace(
        _ONE,
        name="sibling+",
        keeps=True,
        on_unknown="prove",
        incarnations=3,
        budget={"crash": 2, "hand_over": 1, "adopt_ledger": 1, "cancel": 1},
    ),
    Bounds("power+", on_unknown="prove", budget={"power_loss": 1, "cancel": 1}),
    replace(_WITNESS, name="compact+", attempts=2, budget={"compact": 1, "revert": 1, "other_permit": 1}),
    replace(
        _WITNESS,
        name="rollback+",
        runs=2,
        batch=True,
        slots=2,
        overlap="allow",
        concurrent=2,
        timeouts=False,
        budget={"revert": 1},
    ),
    replace(_PLAIN, name="rewind+", runs=2, incarnations=1, budget={"rewind": 1, "prune": 1, "backfill": 1}),
    replace(_ONE, name="offer+", ends="S", expiry=True, budget={"offer": 1, "crash": 1, "takeover": 1, "cancel": 1}),
    replace(_ONE, name="offer-again", ends="S", budget={"offer": 2, "power_loss": 1}),
    replace(_IDEMPOTENT, name="idempotent+", workers=2, slots=1, incarnations=1, budget={"attest": 1}),
    replace(
        _IDEMPOTENT,
        name="idempotent-cancel",
        incarnations=1,
        ends="SF",
        late_messages=True,
        budget={"attest": 1, "cancel": 1},
    ),
    replace(_EXIT, name="exit+", budget={"crash": 1, "cancel": 1}),
    replace(_IDEMPOTENT, name="idempotent-crash", keeps=True, on_unknown="prove", budget={"crash": 1, "attest": 1}),
    replace(_ONCE, name="once+", timeouts=True, budget={"cancel": 1, "takeover": 1}),
    replace(_ONCE, name="once-rerun", attempts=2, ends="SF", budget={"rerun": 1}),
    replace(_ONCE, name="once-offer", budget={"offer": 2}),
    replace(_ONCE, name="once-webhook", webhook=True, attempts=2, ends="SF"),
)

_LARGER: Final = frozendict(
    {
        "one+": {"workers": 2},
        "retry+": {"attempts": 3, "remote": True},
        "keepers+": {"attempts": 2},
        "release+": {"attempts": 2, "allowed": 2},
        "takeover+": {"attempts": 2},
        "ledger+": {"attempts": 2, "remote": True},
        "freeze+": {"attempts": 2},
        "polls+": {"incarnations": 3, "attempts": 2},
        "overlap+": {"attempts": 2, "allowed": 2, "incarnations": 2, "budget": {"cancel": 1, "crash": 1}},
        "line+": {"attempts": 2},
        "retired": {"late_messages": True},
        "previous": {"batch": True},
        "previous+": {"attempts": 2, "workers": 2},
        "queue+": {"budget": {"cancel": 1}},
        "beside+": {"runs": 3},
        "restore+": {"incarnations": 3, "attempts": 3},
        "redeliver": {"runs": 2, "incarnations": 2},
        "webhook+": {"attempts": 3},
    }
)
LARGE: Final = tuple(replace(bounds, **_LARGER[bounds.name]) for bounds in FULL if bounds.name in _LARGER)
