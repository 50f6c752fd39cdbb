"""Every deprecated alias: interfaces of earlier releases that were later renamed or removed.

docs/operate/upgrade-from-0.0.1.md lists them for users. The functions here are pure. They translate old input to its current
form and add old fields to current output.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from types import MappingProxyType
from typing import Final

SUPERSEDED: Final = False
"""The `superseded` field of an attempt. No command or route of any release could make it true."""

TIMING_KEYS: Final = MappingProxyType({"tick_s": "commit_delay_s"})
"""Old and current names of `[timing]` keys."""

ABBREVIATIONS: Final = MappingProxyType(
    {
        ("add", "--r"): "--role",
        ("apply", "--f"): "--file",
        ("apply", "--s"): "--set",
        ("attest", "--a"): "--attester",
        ("attest", "--h"): "--help",
        ("backfill", "--f"): "--from",
        ("cancel", "--b"): "--because",
        ("cancel", "--h"): "--help",
        ("cancel", "--o"): "--one-off",
        ("cancel", "--p"): "--pending",
        ("cancel", "--s"): "--schedule",
        ("disable", "--h"): "--help",
        ("events", "--l"): "--limit",
        ("import", "--i"): "--into",
        ("import", "--in"): "--into",
        ("import", "--p"): "--pool",
        ("import", "--po"): "--pool",
        ("jobs", "--h"): "--help",
        ("jobs", "--o"): "--order",
        ("jobs", "--s"): "--state",
        ("join", "--s"): "--start",
        ("logs", "--a"): "--attempt",
        ("next", "--a"): "--after",
        ("redeliver", "--a"): "--after",
        ("rerun", "--c"): "--config",
        ("rerun", "--d"): "--despite-evidence",
        ("rerun", "--h"): "--help",
        ("rerun", "--o"): "--one-off",
        ("rerun", "--r"): "--run-timeout",
        ("rerun", "--s"): "--succeeded",
        ("restore", "--h"): "--help",
        ("restore", "--s"): "--statement",
        ("restore", "--st"): "--statement",
        ("restore", "--sta"): "--statement",
        ("runs", "--h"): "--help",
        ("runs", "--l"): "--limit",
        ("runs", "--n"): "--not",
        ("unknown", "--h"): "--help",
        ("worker", "--h"): "--help",
    }
)
"""Option prefixes, by command, that were unique in a release and now also match a newer option."""

_STDIN_COMMANDS: Final = frozenset(
    {
        *("apply", "attest", "backfill", "cancel", "clock", "delete", "disable", "enable", "events", "freeze"),
        *("next", "runs", "schedules", "show", "status", "trigger", "unfreeze", "unknown"),
    }
)
_ATTEST_INCARNATION: Final = "attest-incarnation"
_RENAMED_COMMANDS: Final = MappingProxyType({"list": "runs", "?": "help", _ATTEST_INCARNATION: "attest"})
_FLAGS: Final = frozenset({"--catch-up", "--dry-run", "--explain", "--help", "--json", "--local"})
_PROBLEM_MEMBERS: Final = frozenset({"type", "title", "status", "detail", "certainty", "reason", "again"})


def warning(old: str, new: str) -> str:
    """Return the message "OLD is deprecated; use NEW"."""
    return f"{old} is deprecated; use {new}"


def with_old_timing_keys(timing: Mapping[str, float]) -> dict[str, float]:
    """Return the `timing` object of a status reply, with each renamed key under both names."""
    return {**timing, **{old: timing[new] for old, new in TIMING_KEYS.items() if new in timing}}


def may_bind_current_revision(despite_evidence: str | None) -> bool:
    """Return whether a script may omit the row revision when attesting: only without --despite-evidence."""
    return despite_evidence is None


@dataclass(slots=True)
class StdinAliases:
    """Translates one line of a runner's standard input, and keeps what the command-line parser has no option for.

    Anything malformed is passed through, so that the parser reports it.

    Attributes:
        command: the name to put in the reply, if it is not the parser's.
        credential: path of a token file to authenticate with.
        page: `limit` and `after` of a list that is otherwise returned whole.
        request: the original members of a JSON line.
    """

    command: str | None = None
    credential: str | None = None
    page: dict[str, str] = field(default_factory=dict)
    request: Mapping[str, object] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    def translate_json(self, request: Mapping[str, object]) -> dict[str, object]:
        """Return a copy of a JSON command with its deprecated names and members rewritten for the current parser.

        Keeps the original in `self.request`, moves old options to `credential` and `page`, and adds to `warnings`.
        """
        self.request, members = request, dict(request)
        if not isinstance(name := request.get("command"), str):
            return members
        members["command"] = command = self._resolve_command(name)
        for option in _old_options(command):
            if type(members.get(option)) in {str, int, type(None)} and (value := members.pop(option, None)) is not None:
                self._store_old_option(command, option, str(value))
        if command == "clock" and isinstance(members.get("action"), str):
            members["command"] = f"clock {members.pop('action')}"
            self.warnings.append(warning("`action`", '"command": "clock accept"'))
        if name == _ATTEST_INCARNATION and "row" not in members:
            rows = members.pop("attempts", None)
            if isinstance(rows, list) and rows and all(isinstance(row, dict) for row in rows):
                members["row"] = [f"{row.get('run_id')}:{row.get('attempt')}:{row.get('row_revision')}" for row in rows]
            elif rows is not None:
                members["attempts"] = rows
        return members

    def translate_words(self, words: Sequence[str]) -> list[str]:
        """Return a command's words with deprecated names and positional arguments rewritten for the current parser.

        Moves old options to `self.credential` and `self.page`, and adds to `warnings`.
        """
        if not words:
            return []
        command = self._resolve_command(words[0])
        if command not in _STDIN_COMMANDS:
            return [command, *words[1:]]
        positional_options = {"events": ["--run"], _ATTEST_INCARNATION: ["--worker", "--incarnation"]}.get(words[0], [])
        old_options = {f"--{option}" for option in _old_options(command)}
        result, rest = [command], list(words[1:])
        while rest and rest[0] != "--":
            word = rest.pop(0)
            option, equals, value = word.partition("=")
            if option in old_options and (equals or rest):
                old_options.remove(option)
                self._store_old_option(command, option[2:], value if equals else rest.pop(0))
            elif option in {"--catch_up", "--dry_run", "--row_revision"}:
                self.warnings.append(warning(option, option.replace("_", "-")))
                result.append(option.replace("_", "-") + equals + value)
            elif positional_options and not word.startswith("-") and not _expects_value(result[-1]):
                self.warnings.append(warning(f"a positional argument of `{words[0]}`", positional_options[0]))
                result.append(f"{positional_options.pop(0)}={word}")
            else:
                result.append(word)
        return result + rest

    def next_page(self, more: Mapping[str, object]) -> dict[str, object]:
        """Return a reply's `more` member: the original JSON request, if any, merged with the next page's cursor.

        The cursor is renamed from `before` to `after` if the line used the deprecated paging options.
        """
        return self.merged_request({"after": more["before"]} if self.page else more)

    def merged_request(self, added: Mapping[str, object]) -> dict[str, object]:
        """Return the stored JSON request merged with `added`, which can be sent as a command of its own."""
        return {**self.request, **added}

    def _resolve_command(self, name: str) -> str:
        """Return a command's current name, and queue a warning if it was renamed.

        Sets `command`, which overrides the name in the reply, for help and incarnation attestations; otherwise clears
        it.
        """
        if name in _RENAMED_COMMANDS:
            self.warnings.append(warning(f"`{name}`", f"`{_RENAMED_COMMANDS[name]}`"))
        self.command = {"?": "help", "help": "help", _ATTEST_INCARNATION: name}.get(name)
        return _RENAMED_COMMANDS.get(name, name)

    def _store_old_option(self, command: str, option: str, value: str) -> None:
        """Store a deprecated option in `self.credential` or, for paging, in `self.page`, and add to `warnings`."""
        if option == "credential":
            self.credential = value
            self.warnings.append(warning("`credential`", "`config` with a client configuration"))
        else:
            self.page[option] = value
            self.warnings.append(warning(f"`{option}`", f"`{command}` without it, which returns all rows"))


def _old_options(command: str) -> tuple[str, ...]:
    """Return the names of the deprecated options that a standard-input command still accepts."""
    paging = ("limit", "after") if command in {"schedules", "unknown"} else ()
    return ("credential", *paging) if command in _STDIN_COMMANDS else ()


def _expects_value(word: str) -> bool:
    """Return whether `word` is a long option that takes the next word as its value."""
    return word.startswith("--") and "=" not in word and word not in _FLAGS


def reply_needs_key(command: str) -> bool:
    """Return whether a stdin reply includes an idempotency key even without a change: only for `backfill`."""
    return command == "backfill"


def with_old_problem_members(problem: Mapping[str, object], status: HTTPStatus) -> dict[str, object]:
    """Return a copy of an error with the members that older stdin clients expect.

    `about` repeats any non-standard members; `status` and `title` default to those of the given HTTP status.
    """
    about = {name: value for name, value in problem.items() if name not in _PROBLEM_MEMBERS}
    return {"status": status.value, "title": status.phrase, **problem, **({"about": about} if about else {})}
