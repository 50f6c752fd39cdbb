"""What voters say to people at a terminal, as a page says it: there it has buttons in the place of commands. Pure."""

import re
from typing import Final

_COMMAND: Final = re.compile(r"(?:; [^;`]*|,? ?)`fencepost [^`]*`[^;.]*| \(HTTP [^()]*\)")


def without_commands(text: str) -> str:
    """Return the words without the parts that name a command to type, or which voter answered in what form."""
    return _COMMAND.sub("", text)
