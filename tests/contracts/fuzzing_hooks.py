"""Schemathesis hooks for `test_fuzzing.py`, which mix valid values into generated requests.

Purely generated requests would name no existing resource and only get 404.
"""

import json
import os
from pathlib import Path
from random import Random
from typing import Any

import schemathesis
from schemathesis.core import NotSet

from tests.support.processes import fresh_key

SETTING: dict[str, Any] = json.loads(os.environ["FUZZING"])
"""`tokens` by role, valid `bodies` by path, valid `parameters` by name, and `seen`, the response log's path."""
MADE_UP = 0.3


@schemathesis.hook
def before_call(_: schemathesis.HookContext, case: schemathesis.Case, __: dict[str, Any]) -> None:
    """Add an allowed role's token, and replace most keys, parameters and body fields with valid ones."""
    # The marker of a missing body prints its address, which differs between runs.
    body = None if isinstance(case.body, NotSet) else case.body
    chance = Random(f"{case.method} {case.path} {case.query} {body!r}")
    roles = {role for way in case.operation.definition.raw["security"] for role in way["bearer"]}
    tokens = [token for role, token in SETTING["tokens"].items() if role in roles]
    token = chance.choice(tokens) if tokens else "invalid"
    case.headers["Authorization"] = f"Bearer {token}"
    if chance.random() > MADE_UP:
        case.headers["Idempotency-Key"] = fresh_key()
    for group in (case.path_parameters, case.query):
        for name in (group or {}).keys() & SETTING["parameters"].keys():
            if chance.random() > MADE_UP:
                group[name] = SETTING["parameters"][name]
    right = SETTING["bodies"].get(case.operation.path)
    if right is not None and isinstance(case.body, dict):
        case.body = right | {name: each for name, each in case.body.items() if chance.random() < MADE_UP}


@schemathesis.hook
def after_call(_: schemathesis.HookContext, case: schemathesis.Case, response: schemathesis.Response) -> None:
    """Append the method, path and status to the response log."""
    with Path(SETTING["seen"]).open("a", encoding="utf-8") as file:
        file.write(f"{case.method} {case.operation.path} {response.status_code}\n")
