"""Reduces an error to a digest that is equal for jobs that failed in the same way.

A person answers once for all jobs with the same digest. A wrong merge can therefore repeat or lose work, while a wrong
split only costs another question. So the whole text counts, with every frame and cause of a traceback, except:

- values from the job's own ID and arguments, where the text does not use them as a code, host, port or word of a path.
  Which argument a value came from still counts: a mail that fails at its second recipient has reached the first;
- values that never tell failures apart: UUIDs, times, the addresses of Python objects and the names of mailboxes.

The owner digests the stored text. A worker that must truncate a text adds the digest of the whole.
Keepers import this module, so it may depend only on the standard library.
"""

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from hashlib import sha256
from itertools import islice
from typing import Final, NamedTuple

MAX_WHOLE_BYTES: Final = 980
"""The longest error that is stored whole. With the note about a truncation, it fits `protocol.MAX_TAIL_BYTES`."""
TRACEBACK: Final = "Traceback (most recent call last):"

_NOTE: Final = r"\[truncated; digest (\w{16})\]"
_TRACEBACK_NOTE: Final = re.compile(rf"\n{_NOTE}\Z")
_OUTPUT_NOTE: Final = re.compile(rf"{_NOTE}\n")
_SHORTENED: Final = re.compile(r"\n  \[frames omitted: |\n\[caused by |\n\[and \d+ more in its group\]|\n\S.* \.\.\. ")
"""The signs of a shortened traceback, which a worker before 0.12.0 stores without a note."""
_MAX_MASKED_CHARS: Final = 16_384
_MAX_ARGUMENTS: Final = 200
_CONTEXT_CHARS: Final = 40
_SHORTEST_UNAMBIGUOUS: Final = 4
"""A number with fewer digits could be a status code, exit code or errno."""
_MASK: Final = "\0"
_CACHED: Final = 256
"""The jobs of one outage have the same names of arguments, and the same words around their identifiers."""

_IDENTIFYING_WORDS: Final = frozenset(
    {"id", "key", "ref", "reference", "number", "job", "item", "order", "invoice", "payment", "charge"}
    | {"account", "customer", "user", "recipient", "message"}
)
_DISTINGUISHING_WORDS: Final = frozenset(
    {"status", "code", "errno", "error", "winerror", "sqlstate", "exit", "signal", "http", "smtp", "line", "version"}
    | {"host", "hostname", "server", "node", "db", "target", "port"}
)
"""A value with such a name, or after such a word, tells failures apart."""

_FRAME: Final = r'(?m:^[ |]+File ".*(?:\n[ |]{4,}[^ |].*)?)'
_UUID: Final = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_TIME: Final = r"(?:\d{4}-\d\d-\d\d[T ])?\d\d:\d\d:\d\d(?:[.,]\d+)?Z?"
_INCIDENTAL: Final = rf"(?<= at )0x[0-9a-f]{{8,}}(?=>)|(?<![\w:])(?:{_UUID}|{_TIME})(?!\w|:\w|\.[a-z]+\.)"
_CANDIDATE: Final = re.compile(r"(?<![\w@+.-])[\w+.-]*?[\d@](?:[\w@+.-]*\w)?")
"""A word with a digit or an at sign. No other word is ever masked."""
_MASKED: Final = re.compile(rf"(?<!\w)(?:(?P<frame>{_FRAME})|(?P<incidental>{_INCIDENTAL})|{_CANDIDATE.pattern})")
_EMAIL: Final = re.compile(r"[^@]+@[^@]+\.[A-Za-z]+")
_NUMBER: Final = re.compile(r"(?<![^\W_])\d+(?![^\W_])")
_BEFORE_HOST_OR_PORT: Final = re.compile(
    r"(?://|[\w\]]:|['\"], |(?:connect\w*|reach|resolve)(?: to| with)? ['\"]?)\Z", re.IGNORECASE
)
_AFTER_HOST: Final = re.compile(r":\d|['\"], \d+\)| port ")


class Identifiers(NamedTuple):
    """What identifies a job.

    Attributes:
        masks: for its ID and each number, ID and email address among its arguments, a text that names only its place.
        labels: the words after which even a short number is an identifier, as in "order 503".
    """

    masks: Mapping[str, str] = frozendict()
    labels: frozenset[str] = frozenset()


ANONYMOUS: Final = Identifiers()


def find_identifiers(job_id: str | None, arguments: Mapping[str, object]) -> Identifiers:
    """Collect the identifiers of a job, given its arguments as JSON values."""
    masks: dict[str, str] = {}
    labels = ["for", "of"]
    seen: dict[str, int] = {}
    # The ID comes last, because it may be made of several arguments.
    for name, value in (*islice(_leaves("", arguments), _MAX_ARGUMENTS), *_leaves("id", job_id)):
        words = _words(name)
        if _DISTINGUISHING_WORDS.intersection(words):
            continue
        labels += words
        found = [value] if _IDENTIFYING_WORDS.intersection(words) else []
        if "@" in value:
            found += [token for token in _CANDIDATE.findall(value[:_MAX_MASKED_CHARS]) if "@" in token]
        if " " not in value:  # the numbers in a sentence identify nothing
            found += _NUMBER.findall(value[:_MAX_MASKED_CHARS])
        seen[name] = seen.get(name, 0) + 1
        for n, each in enumerate(found):
            masks.setdefault(each, f"{_MASK}{name} {seen[name]} {n}{_MASK}")
    return Identifiers(masks, _IDENTIFYING_WORDS.union(labels))


def _leaves(name: str, value: object) -> Iterator[tuple[str, str]]:
    """Yield each string and integer, with the name of the nearest field. Deep nesting must not exhaust the stack."""
    pending = [(name, value)]
    while pending:
        name, value = pending.pop()
        if isinstance(value, str | int):
            yield name, str(value)
        elif isinstance(value, Mapping):
            pending += reversed([(str(key), each) for key, each in islice(value.items(), _MAX_ARGUMENTS)])
        elif isinstance(value, list):
            pending += reversed([(name, each) for each in value[:_MAX_ARGUMENTS]])


@lru_cache(_CACHED)
def _words(text: str) -> tuple[str, ...]:
    """Split prose, snake case or camel case into lower-case words, without a plural's `s`."""
    words = map(str.lower, re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text))
    return tuple(word if word.endswith("us") else word.removesuffix("s") for word in words)


def digest_error(text: str, identifiers: Identifiers = ANONYMOUS) -> str:
    """Return the digest of a whole error. To bound the work, only the start of a huge one is masked."""

    def mask(match: re.Match[str]) -> str:
        if match["frame"]:
            return match[0]
        return _MASK if match["incidental"] else _mask_token(match, identifiers)

    masked = _MASKED.sub(mask, text[:_MAX_MASKED_CHARS]) + text[_MAX_MASKED_CHARS:]
    return sha256(masked.encode(errors="backslashreplace")).hexdigest()[:16]


def _mask_token(match: re.Match[str], identifiers: Identifiers) -> str:
    """Return a token without the parts that identify the job."""
    token, text = match[0], match.string
    before = text[max(0, match.start() - _CONTEXT_CHARS) : match.start()]
    after = text[match.end() : match.end() + _CONTEXT_CHARS]
    is_in_path = before.endswith("/")
    if _EMAIL.fullmatch(token) and not before.endswith("//") and not re.match(r":\d", after):
        if token in identifiers.masks:
            return identifiers.masks[token]
        # The domain of an address that the job was not given may be a host.
        return token if is_in_path else _MASK + token[token.index("@") :]
    if not identifiers.masks or ("." in token and not is_in_path):
        return token  # a host name, an IP address or a version
    if _precedes_host_or_port(before) or _AFTER_HOST.match(after):
        return token
    if token in identifiers.masks and not token.isdigit():
        return token if _last_word(before) in _DISTINGUISHING_WORDS else identifiers.masks[token]
    # As in `(1213, 'Deadlock found')`, an exception's first argument is often a code.
    is_first_argument = before.endswith("(") and after.startswith(",")

    def mask_number(number: re.Match[str]) -> str:
        word = _last_word(before + token[: number.start()])
        if number[0] not in identifiers.masks or word in _DISTINGUISHING_WORDS or is_first_argument:
            return number[0]
        is_labelled = word in identifiers.labels
        is_unambiguous = token.isdigit() and len(token) >= _SHORTEST_UNAMBIGUOUS
        return identifiers.masks[number[0]] if is_in_path or is_labelled or is_unambiguous else number[0]

    return _NUMBER.sub(mask_number, token)


@lru_cache(_CACHED)
def _precedes_host_or_port(text: str) -> bool:
    return _BEFORE_HOST_OR_PORT.search(text) is not None


@lru_cache(_CACHED)
def _last_word(text: str) -> str:
    """Return the word that directly precedes a value; empty if a comma, a bracket or a number comes between."""
    found = re.search(r"(?<![A-Za-z])([A-Za-z]+)[ \"'=:#/_-]*\Z", text[-_CONTEXT_CHARS:])
    follows_type = re.search(r"\wError: \Z", text[-_CONTEXT_CHARS:])  # as in `KeyError: 1000`
    return _words(found[1])[-1] if found and not follows_type else ""


def truncation_note(whole: str, identifiers: Identifiers = ANONYMOUS) -> str:
    """Return the last line of a truncated traceback, or the first of other output: `failure_line` reads the other end."""
    return f"[truncated; digest {digest_error(whole, identifiers)}]"


def digest_stored_error(stored: str, identifiers: Identifiers) -> str | None:
    """Return the digest of the error of which this text was stored; None if it may be truncated and has no digest."""
    if note := _find_note(stored):
        return note[1]
    return None if may_be_truncated(stored) else digest_error(stored, identifiers)


def may_be_truncated(stored: str) -> bool:
    if _find_note(stored) or len(stored.encode()) > MAX_WHOLE_BYTES:
        return True
    return stored.startswith(TRACEBACK) and _SHORTENED.search(stored) is not None


def without_note(stored: str) -> str:
    return re.sub(_NOTE, "", stored)


def _find_note(stored: str) -> re.Match[str] | None:
    if stored.startswith(TRACEBACK):
        return _TRACEBACK_NOTE.match(stored, stored.rfind("\n"))
    return _OUTPUT_NOTE.match(stored)
