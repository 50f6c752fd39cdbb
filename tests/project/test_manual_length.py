"""The guides stay short. Shorten them by removing repeats and merging pages, not by compressing sentences.

Reference pages, the recovery runbook and the upgrade pages, which grow with each release, may be as long as they need.
"""

from tests.project.design_tables import DOCS

SECTIONS = ("start", "jobs", "operate", "incidents")
MAX_WORDS = 33_500


def test_the_guides_stay_within_their_word_limit():
    pages = {section: [*(DOCS / section).rglob("*.md")] for section in SECTIONS}
    assert all(pages.values()), "a section has moved"
    guides = [page for section in pages.values() for page in section if not page.name.startswith("upgrade")]
    words = sum(len(page.read_text().split()) for page in guides)
    assert words <= MAX_WORDS, "words are counted as by `wc -w`"
