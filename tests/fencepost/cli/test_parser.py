"""Commands on a runner's standard input: words and JSON are equivalent, and errors take one line."""

import shlex
from argparse import Namespace
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.cli.parser import SYNONYMS, Help
from fencepost.commands import parser
from fencepost.errors import InputError
from fencepost.stdin.line_commands import MAX_PLAIN_BYTES, parse_line

PARSER = parser()
COMMANDS = ("status", "runs", "show", "cancel", "apply", "attest", "clock accept", "next", "help", "init")
STATEMENT = {"attester": "Rita", "statement": "host is off", "evidence": "ticket 7"}
SPAN = {"from": "2026-01-01T00:00:00Z", "to": "2026-01-02T00:00:00Z"}


def meant(line: str | bytes | dict[str, Any]) -> Namespace:
    raw = line.encode() if isinstance(line, str) else msgspec.json.encode(line) if isinstance(line, dict) else line
    return parse_line(PARSER, raw)[0]


def refused(raw: bytes) -> str:
    with pytest.raises(InputError) as caught:
        parse_line(PARSER, raw)
    return str(caught.value)


def test_plain_commands_use_shell_quoting() -> None:
    arguments = meant(
        """attest r1 2 --attester 'Rita R.' --statement="host is off" --evidence ticket\\ 7 --row-revision 12"""
    )
    assert (arguments.run, arguments.attempt, arguments.row_revision) == ("r1", 2, 12)
    assert (arguments.attester, arguments.statement, arguments.evidence) == ("Rita R.", "host is off", "ticket 7")


@pytest.mark.parametrize(
    ("plain", "named"),
    [
        (
            "attest r1 2 --attester Rita --statement 'host is off' --evidence 'ticket 7'",
            {"command": "attest", "run": "r1", "attempt": 2, **STATEMENT, "key": None},
        ),
        (
            "attest --worker w1 --incarnation a4 --row r1:1:2 --row r2:1:3 --attester=--x --statement off --evidence none",
            {
                "command": "attest",
                "worker": "w1",
                "incarnation": "a4",
                "row": ["r1:1:2", "r2:1:3"],
                "attester": "--x",
                "statement": "off",
                "evidence": "none",
            },
        ),
        (
            "backfill demo/tick --from 2026-01-01T00:00:00Z --dry-run --to=2026-01-02T00:00:00Z",
            {"command": "backfill", "schedule": "demo/tick", "dry_run": True, **SPAN},
        ),
        ("enable demo/tick", {"command": "enable", "schedule": "demo/tick", "catch_up": False}),
        ("next demo/tick -n 3 --explain", {"command": "next", "schedule": "demo/tick", "n": 3, "explain": True}),
        ("clock accept", {"command": "clock accept"}),
        ("fencepost cancel r1", {"command": "cancel", "run": "r1"}),
        ("\tshow -- -r1 ", {"command": "show", "run": "-r1"}),
    ],
)
def test_plain_and_json_commands_are_equivalent(plain: str, named: dict[str, Any]) -> None:
    assert meant(plain) == meant(named)


@pytest.mark.parametrize("line", ["help", "help cancel", "cancel --help", '{"command": "help"}', "-h"])
def test_help_does_not_exit_the_process(line: str) -> None:
    with pytest.raises(Help, match="usage: fencepost"):
        meant(line)


def test_help_calls_the_key_of_a_change_an_operation_key() -> None:
    """Jobs receive a different key, the idempotency key."""
    with pytest.raises(Help, match=r"--key K\s+operation key"):
        meant("cancel --help")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        (b"stauts", 'invalid command "stauts"; did you mean "status"?'),
        (b"logs", "RUN"),
        (b"cancel r1 r2", 'unexpected argument "r2"'),
        (b"cancel r1 --force yes", 'unknown option "--force" for cancel'),
        (b"cancel r1 --key", "--key: expected one argument"),
        (b"cancel r1 --key --config x", "--key: expected one argument"),
        (b"cancel r1 --key=--", "--key: expected one argument"),
        (b"cancel r1 --key a --key b", "--key: given twice"),
        (b"status --key 1", 'unknown option "--key" for status'),
        (b"enable demo/tick --catch-up=no", "ignored explicit argument 'no'"),
        (b"show 'r1", "unclosed quote or trailing backslash"),
        (b"show r1\\", "unclosed quote or trailing backslash"),
        (b"show \xff", "not UTF-8"),
        (b"show r\x001", "control characters"),
        ("show \u202er1".encode(), "invisible characters"),
        (b"attest r1 one", "an integer from 1 to"),
        (b"attest r1 " + b"1" * 40, "an integer from 1 to"),
        ("attest r1 \u0662".encode(), "an integer from 1 to"),
        (b"show " + b"r" * MAX_PLAIN_BYTES, "write it as JSON"),
        (b'"" x', 'invalid command ""'),
        (b"{", "not one JSON object"),
        (b'{"command": "status"} {"command": "status"}', "not one JSON object"),
        (b'{"command": ' + b"[" * 5000 + b"}", "not one JSON object"),
        (b"{}", '"command" is missing or is not a string'),
        (b'{"command": 1}', '"command" is missing or is not a string'),
        (b'{"command": "logs"}', "RUN"),
        (b'{"command": "cancel r1"}', "only the command name"),
        (b'{"command": "cancel", "run": {}}', "run: expected one line of plain text"),
        (b'{"command": "cancel", "run": "a\\nb"}', "run: expected one line of plain text"),
        (b'{"command": "cancel", "run": "r1", "force": true}', 'unknown argument "force"'),
        (b'{"command": "cancel", "run": "r1", "key": true}', "--key: expected one argument"),
        (b'{"command": "attest", "run": "r1", "attempt": 1e30}', "attempt: expected one line of plain text"),
        (b'{"command": "attest", "run": "r1", "attempt": -1}', "an integer from 1 to"),
        (b'{"command": "status", "config": "x\\u0000"}', "config: expected one line of plain text"),
    ],
)
def test_invalid_commands_are_rejected_with_a_message(line: bytes, why: str) -> None:
    assert why in refused(line)


@given(
    st.one_of(
        st.binary(max_size=200),
        st.text(max_size=80).map(str.encode),
        st.lists(st.sampled_from([*COMMANDS, "--key", "r1", "1", "'", '"', "\\", "--", "=", "--limit=3"])).map(
            lambda words: " ".join(words).encode()
        ),
        st.dictionaries(
            st.sampled_from(["command", "run", "attempt", "key", "limit", "schedules", "x"]),
            st.one_of(
                st.sampled_from([*COMMANDS]), st.none(), st.integers(), st.lists(st.text(max_size=3)), st.floats()
            ),
        ).map(msgspec.json.encode),
    )
)
def test_any_line_is_either_parsed_or_rejected(raw: bytes) -> None:
    try:
        arguments, _ = parse_line(PARSER, raw)
    except InputError, Help:
        return
    assert arguments.command


@pytest.mark.parametrize("value", ["r1", "-r", "a b", "'", "--key=x", "=", "é"])
def test_unusual_values_parse_the_same_in_both_forms(value: str) -> None:
    named = meant({"command": "attest", "run": value, "attempt": 1, **STATEMENT, "key": value})
    rest = shlex.join([f"--{name}={text}" for name, text in (STATEMENT | {"key": value}).items()])
    assert named == meant(f"attest {rest} -- {shlex.quote(value)} 1")
    assert (named.run, named.key) == (value, value)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("rusn", 'invalid command "rusn"; did you mean "runs"?'),
        ("clock acept", 'invalid command "acept"; did you mean "accept"?'),
        ("runs --sicne=18h", 'unknown option "--sicne=18h" for runs; did you mean "--since"?'),
        ("notify test a/b --wiat", 'unknown option "--wiat" for notify test; did you mean "--wait"?'),
        ("worker --taks=jobs", 'unknown option "--taks=jobs" for worker; did you mean "--tasks"?'),
        ("runs --state Failde", 'invalid state "Failde"; did you mean "Failed"?'),
        ("cancel r1 r2", 'unexpected argument "r2"'),
    ],
)
def test_a_typo_gets_a_suggestion(line: str, expected: str) -> None:
    assert refused(line.encode()).startswith(expected)


@pytest.mark.parametrize(
    ("line", "command"),
    [("runs shop/pay", "runs"), ("runs --sicne=18h", "runs"), ("worker add shop extra", "worker add")],
)
def test_an_unknown_argument_refers_to_the_help_of_its_command(line: str, command: str) -> None:
    assert refused(line.encode()).endswith(f"(see `fencepost {command} --help`)")


def test_version_does_not_exit_the_process() -> None:
    with pytest.raises(Help, match=r"^fencepost \d+\.\d+\.\d+$"):
        meant("--version")


@pytest.mark.parametrize(("word", "meant"), SYNONYMS.items())
def test_a_synonym_suggests_the_real_command(word: str, meant: str) -> None:
    with pytest.raises(InputError, match=f'invalid command "{word}"; did you mean "{meant}"'):
        parser().parse_words([word])
