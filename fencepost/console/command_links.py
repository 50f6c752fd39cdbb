"""Replaces the shell commands in a condition's message with links to the pages that do the same."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

_NAME: Final = r"[\w./-]+"
_OF_TASK: Final = rf"--namespace ({_NAME}) --task ({_NAME})"
_LINKS: Final = (
    (r"`fencepost show ([0-9a-f-]{36})`", "the run", "runs/{}"),
    (r"`fencepost unknown[^`]*`", "the Unknown page", "unknown"),
    (
        r"`fencepost runs --outstanding` lists the commands that run or resolve each",
        "run or resolve it",
        "runs?outstanding=true",
    ),
    (r"`fencepost schedules`", "the unhealthy schedules", "schedules?only=troubled"),
    (rf"`fencepost why ({_NAME})`", "its page", "schedules/{}"),
    (rf"`fencepost runs --schedule ({_NAME})`", "its runs", "runs?schedule={}"),
    (r"`fencepost (?:endpoints|deliveries)`", "the Deliveries page", "deliveries"),
    (rf"list them with `fencepost jobs {_OF_TASK} --state (\w+)`", "the others", "jobs?namespace={}&task={}&state={}"),
    (
        rf"run `fencepost rerun {_OF_TASK} --one-off --state (\w+) --ended-since \w+`",
        "rerun these jobs",
        "jobs?namespace={}&task={}&state={}",
    ),
    (rf"run `fencepost rerun {_OF_TASK} [^`]*`", "rerun the Failed and the Skipped jobs", "jobs?namespace={}&task={}"),
    (r"run `fencepost redeliver [^`]*`", "redeliver them", "deliveries"),
    (r"with `fencepost (?:un)?drain [^`]*`", "on the Cluster page", "cluster"),
    (r"with `fencepost unfreeze`", "on the Cluster page", "cluster#freeze"),
    (r"with `fencepost enable NS/NAME`", "a paused schedule", "schedules?only=disabled"),
)
"""A pattern, the words that replace it, and a path that takes its groups. Other commands have no page, and stay."""


class Part(NamedTuple):
    """A piece of a message: a link if it has a path."""

    text: str
    path: str | None = None


def link_commands(message: str) -> Iterator[Part]:
    """Split a message into text and links."""
    for pattern, label, path in _LINKS:
        if found := re.search(pattern, message, re.ASCII):
            before = message[: found.start()]
            starts_sentence = not before or before.endswith(". ")
            yield from link_commands(before)
            yield Part(label[0].upper() + label[1:] if starts_sentence else label, path.format(*found.groups()))
            yield from link_commands(message[found.end() :])
            return
    yield Part(message)
