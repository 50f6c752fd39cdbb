"""Replaces secret values in job output. The keeper imports this, so it may use only the standard library."""

import re
from collections.abc import Iterable, Iterator
from typing import Final
from urllib.parse import unquote_to_bytes

MASK: Final = b"[hidden]"
MIN_TRUNCATED_BYTES: Final = 8
"""If output ends with at least this much of a secret's beginning, it was probably cut off, and is masked too."""
_C_ESCAPES: Final = dict(zip(b"\a\b\x1b\f\n\r\t\v\\'", b"abEfnrtv\\'", strict=True))


class Masker:
    """Masks a byte stream. The result does not depend on how the stream is split into chunks.

    Overlapping secrets become one mask, so that replacing one never leaves part of another.
    """

    def __init__(self, secrets: Iterable[str]) -> None:
        """Match the non-empty `secrets`, without their surrounding whitespace, also as a shell quotes them."""
        values = {(each.strip() or each).encode(errors="replace") for each in secrets if each}
        values |= {password for each in values for password in _url_passwords(each)}
        self._secrets = {spelling for each in values for spelling in _shell_spellings(each)}
        self._held = b""
        self._masked_to = 0  # the bytes of `_held` that an emitted mask already covers

    def feed(self, chunk: bytes) -> bytes:
        """Return the masked output so far, holding back only a suffix that could be the start of a secret."""
        if not self._secrets:
            return chunk
        data = self._held + chunk
        return self._emit_masked(data, min(_partial_match_start(data, each) for each in self._secrets))

    def flush(self) -> bytes:
        """Return the bytes held at the end of the stream; a long enough prefix of a secret is masked too."""
        if len(self._held) < MIN_TRUNCATED_BYTES:
            return self._emit_masked(self._held, len(self._held))
        rest = b"" if self._masked_to else MASK
        self._held, self._masked_to = b"", 0
        return rest

    def _emit_masked(self, data: bytes, limit: int) -> bytes:
        """Return `data[:limit]` with every secret that starts there masked, and hold the rest."""
        parts, position = [], self._masked_to
        for start, end in sorted(span for each in self._secrets for span in _find_spans(data, each, limit)):
            if start >= position:
                parts += [data[position:start], MASK]
            position = max(position, end)
        parts.append(data[position:limit])
        self._held, self._masked_to = data[limit:], max(0, position - limit)
        return b"".join(parts)


def mask_text(text: str, secrets: Iterable[str]) -> str:
    """Mask a complete message. Do this before truncating it."""
    masker = Masker(secrets)
    return (masker.feed(text.encode(errors="replace")) + masker.flush()).decode(errors="replace")


def _url_passwords(secret: bytes) -> Iterator[bytes]:
    """Yield the password of each URL, as written and decoded, because a client may print it alone.

    A short one, such as `app`, would hide unrelated words.
    """
    for written in re.findall(rb"://[^\s/:@]*+:([^\s/@]++)@", secret):
        yield from (each for each in (written, unquote_to_bytes(written)) if len(each) >= MIN_TRUNCATED_BYTES)


def _shell_spellings(secret: bytes) -> set[bytes]:
    """Return a secret and its quoted forms, without the enclosing quotes, because it may be part of a longer word."""
    spellings = {
        secret,
        _single_quoted(secret),
        secret.replace(b"'", b"""'"'"'"""),  # `shlex.quote`
        re.sub(rb"'+", rb"""'"\g<0>"'""", secret).removesuffix(b"'"),  # dash, which opens no quote at the end
        re.sub(rb'["$\\`]', rb"\\\g<0>", secret),  # "...", as from `declare -p`
        re.sub(rb"""[] !"$&'()*,;<>?[\\^`{|}]|(?<=[=:])~""", rb"\\\g<0>", secret),  # `printf %q`
        re.sub(rb"[\x00-\x1f\x7f\\']", _c_escape, secret),  # $'...'
        re.sub(rb"[\x00-\x1f\x7f-\xff\\']", _c_escape, secret),  # the same outside a UTF-8 locale
    }
    return spellings | set(map(_single_quoted, spellings))  # `bash -x` quotes a command line for ssh once more


def _single_quoted(text: bytes) -> bytes:
    return text.replace(b"'", rb"'\''")


def _c_escape(match: re.Match[bytes]) -> bytes:
    (code,) = match[0]
    return b"\\%c" % _C_ESCAPES[code] if code in _C_ESCAPES else b"\\%03o" % code


def _find_spans(data: bytes, secret: bytes, limit: int) -> Iterator[tuple[int, int]]:
    """Yield the span of each occurrence that starts before `limit`, including overlapping ones."""
    start = -1
    while 0 <= (start := data.find(secret, start + 1)) < limit:
        yield start, start + len(secret)


def _partial_match_start(data: bytes, secret: bytes) -> int:
    """Return where the longest suffix begins that is a proper prefix of the secret; `len(data)` if there is none."""
    view, start = memoryview(data), max(-1, len(data) - len(secret))
    while (start := data.find(secret[0], start + 1)) >= 0:
        if secret.startswith(view[start:]):
            return start
    return len(data)
