"""The source avoids known bugs of Python 3.11.2, which Debian 12 ships, and of Ubuntu 24.04's 3.12.3."""

import re

from tests.project.test_sizes import ROOT, sources

UNSAFE_GROUP = re.compile(r"(?<!\|\(\?!\))\)(?:[*+?]|\{[0-9,]+\})\+|\(\?>")


def test_possessive_groups_end_with_a_failing_alternative() -> None:
    """3.11.2 keeps the input that a failed repetition consumed. A final `|(?!)` resets the position."""
    assert UNSAFE_GROUP.search("(?:ab)*+")
    assert not [str(path.relative_to(ROOT)) for path in sources() if UNSAFE_GROUP.search(path.read_text())]


def test_sql_has_no_numbered_placeholders() -> None:
    """3.12.0 to 3.12.3 take `?1` for a named placeholder, and warn when a sequence is bound to it."""
    assert not [str(path.relative_to(ROOT)) for path in sources() if re.search(r"[ (]\?[1-9]", path.read_text())]
