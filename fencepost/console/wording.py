"""Puts the voters' messages into the console's words. They name commands and options, which a browser cannot run.

A command becomes a link to the page or button that does the same. One that only a host can run gives way to a pointer
to the manual, together with the rest of its clause.
"""

import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final, NamedTuple
from urllib.parse import urlencode

_PAGES: Final = {
    "status": ("", "the Now page"),
    "recover": ("decisions", "the list of decisions"),
    "decisions": ("decisions", "the list of decisions"),
    "unknown": ("unknown", "the Unknown page"),
    "attest": ("unknown", "the Unknown page"),
    "runs": ("runs", "the Runs page"),
    "jobs": ("jobs", "the Jobs page"),
    "job": ("jobs", "the Jobs page"),
    "schedules": ("schedules", "the Schedules page"),
    "events": ("changes", "the Changes page"),
    "endpoints": ("deliveries", "the Deliveries page"),
    "deliveries": ("deliveries", "the Deliveries page"),
    "notify list": ("deliveries", "the Deliveries page"),
    "endpoint enable": ("deliveries", "Enable on the Deliveries page"),
    "clock accept": ("cluster", "Accept on the Cluster page"),
    **{
        verb: ("cluster", f"{verb.capitalize()} on the Cluster page")
        for verb in ("drain", "undrain", "freeze", "unfreeze")
    },
}
_VIEWS: Final = frozenset({"show", "why", "next", "logs"})
_BUTTONS: Final = frozenset({"backfill", "cancel", "disable", "enable", "redeliver", "rerun", "resolve", "trigger"})
"""These and `_VIEWS` are on the page of the run or schedule that the command names."""
_SERVERS: Final = frozenset({"up", "dev"})
"""A message names these processes as its subject."""
_FILTERS: Final = ("schedule", "namespace", "task", "state", "host")
_OPTIONS: Final = {
    "--catch-up": "a catch-up",
    "--current": "“Use the current definition”",
    "--force": "“Force”",
    "--may-have-run": "a tick",
    "--not-needed": "“not needed”",
    "--state Quiesced": "the tab Quiesced",
    "--succeeded": "the confirmation",
    "--undo": "“by mistake”",
}

_COMMAND: Final = re.compile(r"(\b[Rr]un )?`fencepost ([a-z][^`]*)`")
_CLAUSE: Final = re.compile(r"(?:`[^`]*`|[^,;:.]|[,;:.](?!\s|$))+")
_OPTION: Final = re.compile(rf"""("[^"]*")|(?<![\w-])`?({"|".join(_OPTIONS)})`?(?![\w-])""")
_RUN_ID: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")
_SCHEDULE: Final = re.compile(r"[a-z0-9][\w.-]*/[a-z0-9][\w.-]*", re.ASCII)


class Link(NamedTuple):
    """Its path is relative to the console's root."""

    path: str
    label: str


def reword(message: str) -> Iterator[str | Link]:
    """Yield the text and links of a message that names no command or option."""
    message, end = _CLAUSE.sub(_without_host_command, message), 0
    for found in _COMMAND.finditer(message):
        before, end = message[end : found.start()], found.end()
        yield _without_options(before) + {"Run ": "Use ", "run ": "use "}.get(found[1], "")
        part = _translate(found[2].split()) or found[0]
        starts_sentence = not found[1] and re.search(r"(^|\. )$", message[: found.start()])
        yield _capitalized(part) if starts_sentence else part
    yield _without_options(message[end:])


def _without_host_command(clause: re.Match[str]) -> str:
    for found in _COMMAND.finditer(clause[0]):
        words = found[2].split()
        if words[0] not in _SERVERS and _translate(words) is None:
            lead = re.sub(r"(?s)^(\s*(?:and |or |then )?).*", r"\1", clause[0])
            is_first = re.search(r"(^|\.)$", clause.string[: clause.start()])
            topic = " ".join(word for word in words[:2] if word.isalpha() and word.islower())
            return f"{lead}{'See' if is_first else 'see'} the manual on “{topic}”"
    return clause[0]


def _without_options(text: str) -> str:
    """Quoted text is a person's, and stays as it is."""
    return _OPTION.sub(lambda found: found[1] or _OPTIONS[found[2]], text)


def _translate(words: list[str]) -> str | Link | None:
    """Return the noun phrase that stands for a command; None if the console has nothing like it."""
    verb, options = words[0], {name[2:]: value for name, value in pairwise([*words, ""]) if name.startswith("--")}
    filters = {name: options[name].strip("'") for name in _FILTERS if name in options}
    query = urlencode(filters | ({"outstanding": "true"} if "outstanding" in options else {}))
    if verb == "docs":
        return f"the manual ({' '.join(words[1:])})"
    if page := _PAGES.get(" ".join(words[:2])) or _PAGES.get(verb):
        return Link(f"{page[0]}?{query}".removesuffix("?"), page[1])
    if verb not in _VIEWS | _BUTTONS:
        return None
    subject = "".join(words[1:2])
    if _RUN_ID.fullmatch(subject):
        link = Link(f"runs/{subject}", "the run’s page")
    elif _SCHEDULE.fullmatch(subject):
        link = Link(f"schedules/{subject}", f"the page of {subject}")
    elif subject == "NS/NAME":
        link = Link("schedules", "the schedule’s page")
    else:
        link = Link(f"runs?{query}", "the Runs page")
    span = "".join(f" {name} {options[name]}" for name in ("period", "from", "to", "until") if name in options)
    return link._replace(label=f"{verb.capitalize()}{span} on {link.label}") if verb in _BUTTONS else link


def _capitalized(part: str | Link) -> str | Link:
    if isinstance(part, Link):
        return part._replace(label=part.label[0].upper() + part.label[1:])
    return part[0].upper() + part[1:]
