"""What a client does to be answered, step by step, without a socket: one voter after another, and never a guess about a change.

A voter that cannot be reached certainly did nothing: the next one is tried. Once a byte of a change may have left, only a
whole answer says what became of it; without one the outcome is unknown, and only the person repeats the change, with the
same key. A read is tried at the next voter whatever happened.

`client` takes these steps for a command, `fencepost.client.aio` for the web pages.
"""

import http.client
import json
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias
from urllib.parse import urlsplit

import msgspec

from fencepost.config.address import is_loopback
from fencepost.errors import Failure, Forbidden, NotYetKnown, Unanswered, Uncertain, Unfitting, Unrecognised

STALE: Final = "fencepost-stale"
NEXT: Final = "fencepost-next"
TOTAL_S: Final = 10.0
"""No further try of a change that was certainly not done begins after so long (no owner while one is elected)."""
STEP_S: Final = 0.3
"""Pause between two rounds over the voters."""


@dataclass(frozen=True, slots=True)
class Result:
    """What a read or a change that took effect was answered with.

    Attributes:
        stale_index: the applied index of a voter that answered from its own checkpoint because no owner was reached.
        next_page: of a list that may go on: what to ask for next.
    """

    content: Any
    stale_index: str | None = None
    next_page: str | None = None


class ResponseLost(Exception):
    """The request, or a part of it, was sent, and no whole answer came back."""


class _Problem(msgspec.Struct):
    """The members of an RFC 9457 answer that we read."""

    title: str = ""
    detail: str = ""
    certainty: str = ""


@dataclass(frozen=True, slots=True)
class Response:
    """A whole answer of one voter, good or bad; its headers by lower-case name."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def problem(self) -> _Problem:
        """Return the members of a refusal; empty ones if the answer is none."""
        try:
            return msgspec.json.decode(self.body, type=_Problem)
        except msgspec.MsgspecError:
            return _Problem()

    @property
    def retry_after_s(self) -> float:
        """Seconds after which the voter takes a repeat; 0 if the answer names none."""
        stated = self.headers.get("retry-after", "")
        return float(stated) if stated.isascii() and stated.isdigit() else 0.0

    def words(self, voter: str) -> str:
        """Return the answer as one printable line that names the voter."""
        problem = self.problem
        said = problem.detail or problem.title or http.client.responses.get(self.status, "no words")
        stale = f", stale: its own checkpoint at applied index {self.headers[STALE]}" if STALE in self.headers else ""
        line = f"{said} (HTTP {self.status} from {voter}{stale})"
        return "".join(letter if letter.isprintable() else " " for letter in line)


@dataclass(frozen=True, slots=True)
class Request:
    """A request for one voter; headers and body stay out of its repr, since they may hold secrets."""

    voter: str
    method: str
    target: str
    headers: Mapping[str, str] = field(repr=False)
    body: bytes = field(repr=False)


Steps: TypeAlias = Generator[Request | float, Response | None, Result]
"""A call. It yields a request, or how many seconds to wait.

Whoever takes the steps sends back the whole response, or None if nobody is there: then nothing of the request has left.
They throw `ResponseLost`, or what interrupted them, where a part of it may have.
"""


def read_steps(voters: Sequence[str], method: str, target: str, body: bytes = b"", key: str | None = None) -> Steps:
    """Ask for something that changes nothing; the first voter that can answer does.

    Args:
        voters: by what errors call them, in the order in which they are tried.

    Raises:
        NotYetKnown: see there.
        Unanswered: see there.
        Failure: refused.
    """
    headers = {} if key is None else {"Idempotency-Key": key}
    trouble: Failure | None = None
    for voter in voters:
        try:
            reply = yield Request(voter, method, target, headers, body)
        except ResponseLost as lost:
            trouble = Unanswered(f"{voter}: {lost}")
            continue
        if reply is None:
            continue
        if reply.status < http.HTTPStatus.BAD_REQUEST:
            return _content(reply, lost=Failure(f"{voter}: the answer cannot be read"))
        trouble = _refusal(voter, reply)
        if reply.status < http.HTTPStatus.INTERNAL_SERVER_ERROR and not _is_passing(reply):
            raise trouble
    raise trouble or Unanswered(_nobody(voters))


def change_steps(
    voters: Sequence[str],
    path: str,
    body: bytes,
    key: str,
    mono_s: Callable[[], float],
    total_s: float = TOTAL_S,
    step_s: float = STEP_S,
) -> Steps:
    """Ask for a change under a key; `voters` as in `asking`.

    Idempotent: a repeat with the same key and body is answered with the first result.

    Raises:
        Failure: certainly not done: refused, or nobody could be connected to.
        Uncertain: sent, and no whole answer came back; to be interrupted while waiting for it is the same.
    """
    began_s = mono_s()
    while True:
        match (yield from _offered(voters, path, body, key)):
            case Result() as answer:
                return answer
            case None:
                raise Failure(_nobody(voters))
            case (voter, not_now):
                pause_s = max(step_s, not_now.retry_after_s)
                if mono_s() + pause_s - began_s > total_s:
                    raise Failure(f"not done: {not_now.words(voter)}")
                yield pause_s


def _offered(
    voters: Sequence[str], path: str, body: bytes, key: str
) -> Generator[Request | float, Response | None, Result | tuple[str, Response] | None]:
    """Offer a change to each voter until one takes it; else return the last "not now", None if none is there."""
    last = stranger = None
    for voter in voters:
        try:
            reply = yield Request(voter, "POST", path, {"Idempotency-Key": key}, body)
        except (ResponseLost, KeyboardInterrupt) as lost:
            raise Uncertain(key, f"{voter}: {str(lost) or 'interrupted'}") from lost
        if reply is None:
            continue
        if reply.status < http.HTTPStatus.BAD_REQUEST:
            return _content(reply, lost=Uncertain(key, f"{voter}: the answer cannot be read"))
        if _is_uncertain(reply):
            raise Uncertain(key, reply.words(voter))
        if not _is_passing(reply):
            raise _refusal(voter, reply)
        if reply.status == http.HTTPStatus.UNAUTHORIZED:
            stranger = stranger or _refusal(voter, reply)
        else:
            last = voter, reply
    if last is None and stranger is not None:
        raise stranger
    return last


def _nobody(voters: Sequence[str]) -> str:
    hosts = [host for url in voters if (host := urlsplit(url).hostname)]
    here = "is this its machine" if all(map(is_loopback, hosts)) else "does this host reach it"
    return f"no voter can be connected to at {', '.join(voters)}; is one running, and {here}? All disks lost? docs/how-to/disaster-recovery.md"


def _content(reply: Response, lost: Exception) -> Result:
    """Return what a good answer holds; one that is no JSON comes from something else than a voter."""
    try:
        content = json.loads(reply.body)
    except ValueError:
        raise lost from None
    return Result(content, reply.headers.get(STALE), reply.headers.get(NEXT))


def _refusal(voter: str, reply: Response) -> Failure:
    if (
        reply.status == http.HTTPStatus.UNAUTHORIZED
    ):  # a voter tells strangers nothing; whoever asks here has a credential
        return Unrecognised(f"{_NOT_VALID} (HTTP 401 from {voter})")
    if _may_be_behind(reply):
        return NotYetKnown(reply.words(voter))
    return _REFUSALS.get(reply.status, Failure)(reply.words(voter))


_NOT_VALID: Final = "this credential is not valid, or has ended; ask whoever gave it to you for a new one"
_REFUSALS: Final[dict[int, type[Failure]]] = {
    http.HTTPStatus.FORBIDDEN: Forbidden,
    http.HTTPStatus.UNPROCESSABLE_ENTITY: Unfitting,
}


def _is_uncertain(reply: Response) -> bool:
    """Return whether the change may have been done in spite of this answer; without `certainty`, only a 4xx means no."""
    certainty = reply.problem.certainty
    return certainty == "unknown" or (not certainty and reply.status >= http.HTTPStatus.INTERNAL_SERVER_ERROR)


def _is_passing(reply: Response) -> bool:
    """Return whether the same request may soon succeed, here or elsewhere.

    No voter owns yet, or the owner's queue is full; or this voter has not heard of a fresh credential or thing yet.
    """
    return _may_be_behind(reply) or reply.status in {
        http.HTTPStatus.UNAUTHORIZED,
        http.HTTPStatus.SERVICE_UNAVAILABLE,
        http.HTTPStatus.TOO_MANY_REQUESTS,
    }


def _may_be_behind(reply: Response) -> bool:
    """Return whether a voter looked for the thing in its own checkpoint alone, and did not find it there."""
    return reply.status == http.HTTPStatus.NOT_FOUND and STALE in reply.headers
