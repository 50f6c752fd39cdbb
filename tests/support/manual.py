"""Checks an installed copy of the manual with a CommonMark parser, independently of the code that bundles it."""

import re

from markdown_it import MarkdownIt

SEARCHES = {
    "retry a job": "jobs/retries-and-timeouts.md",
    "deploy a worker in a container": "jobs/production.md",
    "recover an Unknown run": "recovery.md",
}
"""What a new reader looks for, with the page that must come first."""


def broken_links(root):
    """Return the links and images whose file is not inside `root`, or whose anchor does not exist."""
    parser, links, anchors = MarkdownIt().enable("table"), [], {}
    for page in root.resolve().rglob("*.md"):
        tokens = parser.parse(page.read_text())
        headings = (tokens[index + 1].content for index, each in enumerate(tokens) if each.type == "heading_open")
        anchors[page] = {"", *(re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings)}
        inline = (child for each in tokens for child in each.children or ())
        links += [(page, link) for each in inline if (link := each.attrGet("href") or each.attrGet("src"))]
    assert links, f"no manual in {root}"

    def resolves(page, link):
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        return target.is_file() and target.is_relative_to(root.resolve()) and anchor in anchors.get(target, {""})

    return [f"{page.name}: {link}" for page, link in links if ":" not in link and not resolves(page, link)]
