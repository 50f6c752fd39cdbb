"""Turns the bytes of a file that a user supplies into text."""

import codecs

import webencodings


class NotText(ValueError):
    """The bytes are not text in the expected encoding. The message gives the cause and the fix, and never the bytes.

    Attributes:
        line: where the first invalid byte is, counted from 1.
    """

    def __init__(self, problem: str, line: int) -> None:
        super().__init__(f"{problem}; save it as UTF-8")
        self.line = line


def decode_text(raw: bytes, encoding: str = "UTF-8", errors: str = "strict") -> str:
    """Decode UTF-8 or UTF-16 as a byte order mark declares, and otherwise `encoding`, which names a Python codec.

    Raises:
        NotText: the bytes are invalid in that encoding and `errors` is strict, or the text contains NUL.
    """
    # The library's own labels are those of browsers, which read `ascii` and `latin1` as Windows-1252.
    unmarked = webencodings.Encoding(encoding, codecs.lookup(encoding))
    text: str
    try:
        text, _ = webencodings.decode(raw, unmarked, errors=errors)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
    else:
        if "\0" not in text:
            return text
        line = text.count("\n", 0, text.index("\0")) + 1
        raise NotText("contains NUL bytes, so it is binary, UTF-32, or UTF-16 without a byte order mark", line)
    # Raised outside the handler, so that the exception that holds the bytes, perhaps of a secret, is not chained.
    raise NotText(f"not {encoding} text, nor UTF-16 with a byte order mark", line)
