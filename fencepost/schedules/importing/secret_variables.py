"""Replaces the values of variables that look like secrets with references, so that no definition stores them. Pure."""

import copy
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from hashlib import sha256
from typing import Any, Final

from msgspec.structs import replace

from fencepost.models.definitions import ScheduleBody
from fencepost.schedules.importing.job import Job, Review
from fencepost.worker.protocol import CommandTarget, SecretName
from fencepost.worker.protocol.targets import PodTarget

_MAX_STEM_CHARS: Final = 50
_DIGEST_CHARS: Final = 6

_NAME_PATTERN: Final = r"""
    (?! \w*+ (?: (?<=FILE) | (?<=PATH) | (?<=DIR) | (?<=COMMAND) | (?<=CMD) | (?<=NAME) ) )  # where a secret is
    (?= \w*? (?: PASSWORD | PASSWD | PASSPHRASE | SECRET | TOKEN(?![A-Z]) | CREDENTIAL
               | (?: PASS | _PWD | _PW | _KEY | APIKEY ) \d*+ \b
               | _PASS_ ) )
"""
_URL_WITH_LOGIN: Final = r"://[^\s/:@]*+:(?!\$)[^\s/@]++@"
_ASSIGNMENT: Final = re.compile(
    rf"""
    (?<![^\s;&|('"])
    (?: {_NAME_PATTERN} | (?= \w++ = ["']? [\w+:]++ (?<=:) {_URL_WITH_LOGIN[1:]} ) )
    (?P<name> [A-Z_][A-Z0-9_]*+ ) =
    (?! \\?"?[$`] )  # a computed value is not in the text
    (?P<value> (?: '[^']++' | "(?:[^"\\]|\\.)++" | \\. | [^\s;&|'"] )
               (?: \\. | [^\s;&|'"] | ['"](?=[^\s;&|)]) )*+ )
    """,
    re.VERBOSE | re.ASCII,
)
"""An assignment of a secret within a command, as in `PGPASSWORD=x pg_dump`."""
_LITERAL: Final = r"""(?! \\?"?[$`] ) (?: '[^']++' | "[^"]++" | [^\s;&|'"]++ )"""
_OPTION: Final = re.compile(
    rf"(?<![\w-]) (?P<before> --(?P<name> [a-z-]*? (?: password | passphrase | secret | token | api-key ) ) = )"
    rf" (?P<value> {_LITERAL} )",
    re.VERBOSE | re.ASCII,
)
_URL_PASSWORD: Final = re.compile(r"(?P<before>://[^\s/:@]*+:)(?!\$)(?P<value>[^\s/@]++)(?=@)")
_MYSQL_OPTION: Final = re.compile(rf"(?<!\S) (?P<before> -p ) (?P<value> {_LITERAL} )", re.VERBOSE)
_MYSQL_PROGRAM: Final = re.compile(r"\b(?:mysql|mariadb)")

# The patterns of `_IN_ARGUMENTS` span arguments, so they match both a shell line and an argv that is joined with NUL.
_GAP: Final = r"[\s\0]"
_COMMAND: Final = r"""(?: \0[^\0]*+ | '[^']*+' | "[^"]*+" | \\. | [^;&|\n] )*+"""
_CURL: Final = rf"\bcurl\b {_COMMAND}"
_USER: Final = rf"""(?<={_GAP}) (?: -(?: [a-zA-Z]{{0,8}}?[uU] | [fksSLv]*+E ) {_GAP}*+
                                 | --(?:proxy-)?(?: user | cert ) (?: = | {_GAP}++ ) )"""
"""An option of curl whose value is a user or a certificate file, and may have a password after a colon."""
_WORD: Final = r"""(?: '[^'\0]++' | "[^"\0]++" | \\. | [^\s\0;&|'"] )++"""
_ARGUMENT: Final = rf"(?: (?<=\0) | (?<=\0-p) ) [^\0]++ | {_WORD}"
_HEADER: Final = r"""(?i: \bauthorization: (?: \ ++ [a-z]++ | bearer | basic | token ) \ ++
                        | (?: \bauthorization | api-?key | \w-token ) : \ *+ )"""
_IN_ARGUMENTS: Final = tuple(
    (
        variable,
        re.compile(scope, re.VERBOSE),
        re.compile(rf"""(?P<before> (?> {before} ) ) (?! \\?"?[$`] ) (?P<value> {value} )""", re.VERBOSE),
    )
    for variable, scope, before, value in (
        ("PASSWORD", _CURL, rf"{_USER} (?<=\0) [^:\0]*+ :", r"[^\0]++"),
        ("PASSWORD", _CURL, rf"""{_USER} \\?['"] [^:'"\0]*+ :""", r"""[^'"\0]+ (?<!\\)"""),
        ("PASSWORD", _CURL, rf"""{_USER} (?!\+) [^:\s\0'"]*+ :""", _WORD),  # not `date -u +%H:%M`
        ("TOKEN", _CURL, rf"""{_USER} ['"]?""", rf"""[\w-]++ (?= : ['"]? (?: {_GAP} | $ ) )"""),  # `-u KEY:`
        ("TOKEN", _CURL, rf"{_GAP} --oauth2-bearer (?: = | {_GAP}++ )", _ARGUMENT),
        ("PASSWORD", _CURL, rf"{_GAP} --(?:proxy-)?(?: pass | tlspassword ) {_GAP}++", _ARGUMENT),
        ("TOKEN", r".+", _HEADER, r"""[^\s\0'"\\]++"""),
        ("SSHPASS", r".+", rf"\bsshpass (?: {_GAP}++ -v )? {_GAP}++ -p {_GAP}*+", _ARGUMENT),
        ("REDISCLI_AUTH", rf"\bredis-cli\b {_COMMAND}", rf"{_GAP} (?: -a | --pass ) {_GAP}++", _ARGUMENT),
    )
)
"""The variable for a secret, the part of a command in which to look, and the secret's pattern there."""
_SCRIPT_OPTION: Final = re.compile(r"-[a-z]*c")
_KUBERNETES_REFERENCE: Final = re.compile(r"\$\(\w+\)")


def is_secret(name: str, value: str) -> bool:
    """Return whether a variable is named like a secret, or visibly holds a password."""
    if not value:
        return False
    if re.match(_NAME_PATTERN, re.sub(r"\W", "_", name.upper()), re.VERBOSE | re.ASCII):
        return True
    return bool(re.search(_URL_WITH_LOGIN, value) or _ASSIGNMENT.search(value) or _split_arguments(value)[1])


def without_assigned_secrets(text: str) -> str:
    """Replace each secret in a command line with a variable, as in `PGPASSWORD=$PGPASSWORD`."""
    return _split_arguments(_split_text(text, is_mysql=bool(_MYSQL_PROGRAM.search(text)))[0])[0]


def _split_arguments(text: str) -> tuple[str, list[tuple[str, str]]]:
    """Like `_split_text`, for the secrets of `_IN_ARGUMENTS`."""
    found: list[tuple[str, str]] = []

    def to_variable(variable: str, secret: re.Pattern[str], part: re.Match[str]) -> str:
        found.extend((variable, each["value"]) for each in secret.finditer(part[0]))
        return secret.sub(rf"\g<before>${variable}", part[0])

    for variable, scope, secret in _IN_ARGUMENTS:
        text = scope.sub(partial(to_variable, variable, secret), text)
    return text, found


def _split_text(text: str, *, is_mysql: bool) -> tuple[str, list[tuple[str, str]]]:
    """Return the text with variables in place of its secrets, and the name and value of each.

    Args:
        is_mysql: the command runs a client of MySQL, whose `-p` takes a password. Elsewhere it is often a port.
    """
    found: list[tuple[str, str]] = _ASSIGNMENT.findall(text)

    def to_variable(match: re.Match[str]) -> str:
        name = match.groupdict().get("name", "password").upper().replace("-", "_")
        found.append((name, match["value"]))
        return f"{match['before']}${name}"

    text = _ASSIGNMENT.sub(r"\g<name>=$\g<name>", text)
    for pattern in (_OPTION, _URL_PASSWORD, _MYSQL_OPTION) if is_mysql else (_OPTION, _URL_PASSWORD):
        text = pattern.sub(to_variable, text)
    return text, found


class SecretVariables:
    """Converts the secrets of one import. Jobs share a file if the variable has one value in their namespace.

    Attributes:
        files: the path of each secret file that a converted command needs.
    """

    def __init__(self, jobs: Iterable[Job]) -> None:
        self._values = defaultdict[tuple[str, str], set[str]](set)
        self.files: set[str] = set()
        for job in jobs:
            if (command := job.schedule.command) is not None:
                for name, value in [*_secrets_in_env(command), *_split_secrets(command.argv)[1]]:
                    self._values[job.schedule.namespace, _file_stem(name)].add(value)

    def convert(self, schedule: ScheduleBody, review: Review) -> ScheduleBody:
        """Return a schedule that refers to its secrets, and note in `review` where each value belongs."""
        if schedule.pod is not None:
            return replace(schedule, pod=_convert_pod(schedule.pod, schedule.name, review))
        if (command := schedule.command) is None:
            return schedule
        argv, assigned = _split_secrets(command.argv)
        _block_assignments(assigned, review)
        env = dict(command.env)
        for name, _ in [*_secrets_in_env(command), *assigned]:
            file = self._file_name(schedule, name)
            env[name] = SecretName(file)
            path = f"secrets/{schedule.namespace}/{file}"
            self.files.add(path)
            review.note(f"{name} looks like a secret: write its value into {path} on each worker, or every run fails")
        return replace(schedule, command=replace(command, argv=argv, env=env))

    def _file_name(self, schedule: ScheduleBody, variable: str) -> str:
        stem = _file_stem(variable)
        if len(self._values[schedule.namespace, stem]) == 1:
            return stem
        # A hash of the value would let a reader of the definition test guesses.
        digest = sha256(ascii((schedule.name, variable)).encode()).hexdigest()
        return f"{stem}-{digest[:_DIGEST_CHARS]}"


def _file_stem(variable: str) -> str:
    return re.sub(r"[^a-z0-9_]+", "_", variable.lower())[:_MAX_STEM_CHARS].strip("_") or "secret"


def _secrets_in_env(command: CommandTarget) -> list[tuple[str, str]]:
    return [(name, value) for name, value in command.env.items() if isinstance(value, str) and is_secret(name, value)]


def _split_secrets(argv: Sequence[str]) -> tuple[tuple[str, ...], list[tuple[str, str]]]:
    """Return the arguments without the secrets that they assign, and the name and value of each of those."""
    words: list[str] = []
    assigned: list[tuple[str, str]] = []
    is_mysql = any(map(_MYSQL_PROGRAM.search, argv))
    for previous, word in zip(["", *argv], argv, strict=False):
        leading = _ASSIGNMENT.match(word)
        if leading and not _SCRIPT_OPTION.fullmatch(previous):
            # An argument of a program such as `env` is not parsed by a shell, so the value can contain spaces.
            assigned.append((leading["name"], word[leading.start("value") :]))
            words.append(without_assigned_secrets(leading[0]))
        else:
            cleaned, found = _split_text(word, is_mysql=is_mysql)
            assigned += found
            words.append(cleaned)
    joined, found = _split_arguments("\0".join(words))
    return tuple(joined.split("\0") if found else words), assigned + found


def _block_assignments(assigned: Iterable[tuple[str, str]], review: Review) -> None:
    """Comment the job out. Without a shell, or within single quotes, it would run with a wrong value."""
    for name, _ in assigned:
        review.block(f"the command contained the value of {name}; check that a shell expands ${name} where it is now")


def _convert_pod(pod: PodTarget, secret: str, review: Review) -> PodTarget:
    """Return a pod whose containers read their secrets from the Kubernetes Secret named `secret`."""
    spec = copy.deepcopy(pod.spec)
    assert spec is not None, "an imported pod has a full spec"
    for container in (*spec.get("initContainers", ()), *spec["containers"]):
        for variable in [*_literal_secrets(container), *_move_assignments_to_env(container, review)]:
            key = f"{container['name']}.{variable['name']}"
            variable.pop("value", None)
            variable["valueFrom"] = {"secretKeyRef": {"name": secret, "key": key}}
            review.note(
                f"{variable['name']} looks like a secret: store its value as the key {key} of the Kubernetes Secret"
                f" {secret}, or the pod cannot start"
            )
    return replace(pod, spec=spec)


def _literal_secrets(container: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the entries of a container's `env` that hold a secret. The spec has not been validated."""
    env = container.get("env")
    variables = [each for each in env if isinstance(each, dict) and "name" in each] if isinstance(env, list) else []
    return [
        each
        for each in variables
        if is_secret(str(each["name"]), value := str(each.get("value", ""))) and not _KUBERNETES_REFERENCE.search(value)
    ]


def _move_assignments_to_env(container: dict[str, Any], review: Review) -> list[dict[str, Any]]:
    """Remove the secrets that a container's command assigns, and return the entries added to its `env` for them."""
    names: dict[str, None] = {}
    previous: list[str] = []
    for key in ("command", "args"):
        words = container.get(key)
        if not isinstance(words, list) or not all(isinstance(each, str) for each in words):
            continue
        cleaned, assigned = _split_secrets([*previous, *words])
        container[key] = previous = list(cleaned[len(previous) :])
        _block_assignments(assigned, review)
        names |= dict.fromkeys(name for name, _ in assigned)
    added = [{"name": name} for name in names]
    if added and isinstance(env := container.setdefault("env", []), list):
        env += added
    return added
