"""`fencepost status`."""

from argparse import Namespace
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from msgspec import to_builtins

from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text import status_text
from fencepost.client import api
from fencepost.conditions import find_conditions
from fencepost.errors import Exit, Failure
from fencepost.models.common import MAX_LISTED
from fencepost.models.outstanding.decisions import DecisionForm

MAX_DECISIONS: Final = 20
"""The runs whose errors are read."""


def register(commands: Commands) -> None:
    add_read(
        commands, "status", "Show cluster health, voters, workers and open problems.", _show_status, may_be_stale=False
    )


def _show_status(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print the cluster's status; succeeds even if the cluster is unhealthy."""
    result, decisions, may_have_more = shell.client.full_status(), list[DecisionForm](), True
    if (status := result.value_or_none) is not None:
        conditions = find_conditions(status)  # a follower lacks the owner's fields
        result = replace(result, json=result.json | {"conditions": to_builtins([each.form() for each in conditions])})
        if (call := api.owner_advice(status)) is not None:
            with suppress(Failure):  # the follower's own items say what it cannot know
                rows = shell.client.read_to_limit(call, "before").json
                items = [row["outstanding"] for row in rows if "outstanding" in row]
                result = replace(result, json=result.json | {"outstanding": items})
        if status.outstanding and status.workers is not None:  # otherwise the owner has just failed to answer
            with suppress(Failure):
                result = replace(result, json=result.json | {"unfinished": shell.client.read(api.unfinished()).json})
        if status.workers is not None and not arguments.json:
            with suppress(Failure):
                decisions += (first := shell.client.read_to_limit(api.decisions(limit=MAX_DECISIONS), "after")).value
                if first.next_page is not None:  # skips come last, and no condition reports some of them
                    skips = api.decisions(state="Skipped", brief=True, limit=MAX_LISTED)
                    decisions += shell.client.read_to_limit(skips, "after").value
                may_have_more = first.next_page is not None
    return shell.show(arguments, result, partial(status_text.status, decisions=decisions, may_have_more=may_have_more))
