"""The source avoids known bugs of Python 3.11.2, which Debian 12 ships."""

import re

from tests.project.test_sizes import ROOT, sources

UNSAFE_GROUP = re.compile(r"(?<!\|\(\?!\))\)(?:[*+?]|\{[0-9,]+\})\+|\(\?>")


def test_possessive_groups_end_with_a_failing_alternative() -> None:
    """3.11.2 keeps the input that a failed repetition consumed. A final `|(?!)` resets the position."""
    assert UNSAFE_GROUP.search("(?:ab)*+")
    assert not [str(path.relative_to(ROOT)) for path in sources() if UNSAFE_GROUP.search(path.read_text())]
