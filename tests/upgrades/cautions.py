"""Every combination of the evidence for a caution, and the decisions that release 0.9.0 made about them.

That release wrote `RECORDED` by running this file with its own source on `PYTHONPATH`. Never regenerate it.
"""

import json
import lzma
from importlib import import_module
from itertools import product
from pathlib import Path
from types import SimpleNamespace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState

RECORDED = Path(__file__).with_name("cautions-0.9.0.json.xz")


def attempts(*results):
    failed = {"state": AttemptState.FAILED, "reason": "exit", "started_ms": 1_000, "ended_ms": 41_000}
    identity = {"run_id": "own", "authority": "", "digest": "", "generation": 1, "claimed_ms": 0}
    return {"effects": [Attempt(n=n, **identity, **failed | each) for n, each in enumerate(results, 1)]}


RIVALS = [
    {"rival": ("manual", RunState.SUCCEEDED, 5_000)},
    {"rival": ("scheduled", RunState.FAILED, 5_000)},
    {"rival": ("overlapping", RunState.ACTIVE, None)},
    {"rival": ("manual", None, None)},
]
OWN_WORK = [
    attempts({}),
    attempts({"exit_code": -9}, {}),
    attempts({"reason": "timeout"}),
    attempts({"state": AttemptState.SUCCEEDED}),
    attempts({"state": AttemptState.SUCCEEDED}, {"state": AttemptState.QUIESCED, "reason": None}),
    attempts({"state": AttemptState.QUIESCED, "reason": "interrupted"}),
    attempts({"failure_kind": "retry_requested", "retry_request": "after_stop"}),
    attempts({"failure_kind": "retry_requested", "retry_list": "undeclared"}),
    {"may_be_delivered": True},
]
DIMENSIONS = [
    RIVALS,
    OWN_WORK,
    [{"is_idempotent": True}],
    [{"is_forced": True}],
    [{"restored_ms": 7_000}],
    [{"retimed_ms": 8_000, "rewinds_ms": [8_000]}],
    [{"removed_ms": 9_000}],
    [{"is_pruned": True}],
    [{"max_runs": 3}],
    [{"may_stand_in": True}],
    [{"edits": (["command.argv"], False)}, {"edits": ([], True)}],
    [
        {"dependant": RIVALS[0]},
        {"dependant": {"restored_ms": 7_000}},
        {"dependant": {"edits": (["params"], False)}},
        {"has_more_dependants": True},
    ],
]
"""Each may also be absent."""


def combinations():
    return product(*([{}, *values] for values in DIMENSIONS))


def evidence_of(combination, caution, rival_fields, new_run):
    """Build the `Evidence` of one release's module `caution`. Releases differ in how it holds other runs."""
    fields = {name: value for part in combination for name, value in part.items()}
    if "rival" in fields:
        kind, state, ended_ms = fields.pop("rival")
        run = state and new_run(run_id="other", state=state, ended_ms=ended_ms)
        fields |= rival_fields(kind, run)
    if "edits" in fields:
        fields["edits"] = caution.Edits(*fields["edits"])
    if "dependant" in fields:
        fields["dependants"] = {"demo/mail": evidence_of([fields.pop("dependant")], caution, rival_fields, new_run)}
    return caution.Evidence(**{name: fields[name] for name in fields.keys() & caution.Evidence.__struct_fields__})


def read_decisions():
    """Return the caution and `may_have_run` of each combination."""
    distinct, indexes = json.loads(lzma.decompress(RECORDED.read_bytes()))
    return [distinct[index] for index in indexes]


def record():
    caution = import_module("fencepost.runner.management.forms.caution")
    distinct, indexes = {}, []
    for combination in combinations():
        evidence = evidence_of(combination, caution, lambda *rival: {"rival": caution.Rival(*rival)}, SimpleNamespace)
        indexes.append(distinct.setdefault(caution.decide(evidence), len(distinct)))
    RECORDED.write_bytes(lzma.compress(json.dumps([list(distinct), indexes]).encode()))


if __name__ == "__main__":
    record()
