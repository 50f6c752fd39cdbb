"""Quoting and specifiers in systemd unit files, as in systemd.syntax(7) and systemd.unit(5). Pure.

Some values, such as a user's home directory, are only known on the worker. `deferred` embeds the shell expression
for such a value in a string, between NUL characters, which the input cannot contain. `shell_quote` renders the result.
"""

import re
import shlex
from typing import Final

from fencepost.schedules.importing.job import Review, Untranslatable
from fencepost.schedules.importing.systemd import unit_names
from fencepost.schedules.importing.systemd.unit_files import Unit

_WORD: Final = re.compile(r"""((?:[^\s"'\\]|\\.|"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+')++)|\S""", re.DOTALL | re.ASCII)
_PART: Final = re.compile(r""""((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|((?:[^"'\\]|\\.)+)""", re.DOTALL)
_ESCAPE: Final = re.compile(
    r"(?:\\x[89a-fA-F][0-9a-fA-F]|\\[23][0-7]{2})+"  # the bytes of non-ASCII characters
    r"|\\(x[0-7][0-9a-fA-F]|u[0-9a-fA-F]{4}|U000[0-9a-fA-F]{5}|[01][0-7]{2}|[abfnrtvs\\\"'])"
)
_LETTERS: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "s": " "}
_SPECIFIER: Final = re.compile(r"%([%a-zA-Z0-9])")
_HOST: Final = {
    "H": "$(uname -n)",
    "l": "$(uname -n | cut -d. -f1)",
    "m": "$(cat /etc/machine-id)",
    "v": "$(uname -r)",
}
_ACCOUNT: Final = {
    "h": ("/root", "${HOME:?}"),
    "u": ("root", "$(id -un)"),
    "U": ("0", "$(id -u)"),
    "g": ("root", "$(id -gn)"),
    "G": ("0", "$(id -g)"),
}
"""The value in a system unit, regardless of `User=`, and the shell expression in a user unit."""
_DIRECTORIES: Final = {
    "C": ("/var/cache", "%h/.cache"),
    "D": ("/usr/share", "%h/.local/share"),
    "E": ("/etc", "%h/.config"),
    "L": ("/var/log", "%h/.local/state/log"),
    "S": ("/var/lib", "%h/.local/state"),
    "t": ("/run", "/run/user/%U"),
}


def deferred(expression: str) -> str:
    """Wrap a shell expression in NUL characters, which marks it for evaluation when the job runs."""
    return f"\0{expression}\0"


def is_deferred(text: str) -> bool:
    """Return whether a string contains a `deferred` expression."""
    return "\0" in text


def shell_quote(text: str) -> str:
    """Return one shell word in which only `deferred` expressions are evaluated."""
    parts = enumerate(text.split("\0"))
    return "".join(f'"{part}"' if i % 2 else shlex.quote(part) for i, part in parts if part) or "''"


def split_words(line: str) -> list[str]:
    """Split at unquoted whitespace, keeping quotes and escapes. Raises `Untranslatable` for an open quote."""
    words = []
    for match in _WORD.finditer(line):
        if match[1] is None:
            raise Untranslatable(f"unterminated quote or escape in {line!r}")
        words.append(match[1])
    return words


def unquote(word: str) -> str:
    """Remove quotes and resolve C-style escapes."""
    return "".join(_unescape("".join(parts)) for parts in _PART.findall(word))


def split_variable(value: str) -> list[str]:
    """Split a variable's value into unquoted arguments, as systemd does for `$NAME`.

    A backslash only protects the next character. Raises `Untranslatable` for an open quote.
    """
    return [
        "".join(re.sub(r"(?s)\\(.)", r"\1", "".join(parts)) for parts in _PART.findall(word))
        for word in split_words(value)
    ]


def _unescape(text: str) -> str:
    """Decode the C-style backslash escapes of a unit file. Raises `Untranslatable` unless they form UTF-8."""

    def decode_escape(match: re.Match[str]) -> str:
        """Decode one character escape, or a sequence of byte escapes; leave a Unicode escape of NUL as written."""
        code = match[1]
        if code is None:
            try:
                return bytes(map(_code_point, match[0].split("\\")[1:])).decode()
            except UnicodeDecodeError:
                raise Untranslatable("a \\x or octal escape is not UTF-8; write the character itself") from None
        if len(code) == 1:
            return _LETTERS.get(code, code)
        return chr(_code_point(code)) if _code_point(code) else match[0]

    return _ESCAPE.sub(decode_escape, text)


def _code_point(code: str) -> int:
    """Return the value of an escape without its backslash: octal digits, or a letter and hexadecimal digits."""
    return int(code, 8) if code.isdigit() else int(code[1:], 16)


class Specifiers:
    """Expands the `%` specifiers of one unit."""

    def __init__(self, unit: Unit, review: Review, *, system: bool | None) -> None:
        """Prepare the values of a unit's % specifiers. `system` is False for a user unit and None if unknown."""
        self.system, self._review = system, review
        self._known = {"%": "%", "T": "/tmp", "V": "/var/tmp"}  # noqa: S108 - systemd's values
        if unit.name:
            prefix, instance, _ = unit_names.split(unit.name)
            escaped = {"p": prefix, "i": instance, "j": prefix.rpartition("-")[2]}
            self._known |= escaped | {key.upper(): _unescape(text.replace("-", "/")) for key, text in escaped.items()}
            path = "/" + self._known["I" if instance else "P"].lstrip("/")
            self._known |= {"n": unit.name, "N": unit.name.rpartition(".")[0], "f": path}
        home = re.match(r"(/home/[^/]+|/root)/\.config/systemd/user/", unit.path)
        if home and not system:
            self._known["h"] = home[1]

    def expand(self, text: str) -> str:
        """Replace specifiers. One that cannot be resolved is kept and flags the job for review."""
        return _SPECIFIER.sub(lambda match: self._resolve(match[1]), text)

    def _resolve(self, letter: str) -> str:
        """Return a % specifier's value or run-time expression, adding a note or blocker if it is uncertain."""
        if letter in self._known:
            return self._known[letter]
        if letter in _HOST:
            self._review.note(f"%{letter} is evaluated on the worker that runs the job")
            return deferred(_HOST[letter])
        if self.system and letter in _ACCOUNT | _DIRECTORIES:
            return (_ACCOUNT | _DIRECTORIES)[letter][0]
        if letter in _ACCOUNT:
            self._review.note(f"%{letter} is evaluated for the user that runs the job")
            return deferred(_ACCOUNT[letter][1])
        if letter not in _DIRECTORIES:
            self._review.block(f"cannot resolve the specifier %{letter}; replace it with its value")
            return f"%{letter}"
        system, user = _DIRECTORIES[letter]
        if self.system is None:
            self._review.block(f"%{letter} is {system} with --system and {user} with --user; import again with either")
        elif letter in "SL":
            self._review.block(f"%{letter} is {user}, but under %h/.config in older systemd versions; check the path")
        else:
            self._review.note(f"%{letter} is taken as the XDG default, {user}")
        return self.expand(user)
