"""The words of pages, without an owner."""

from fencepost.conditions.pages import PageContents


def page_text(first, *others):
    contents = PageContents(first)
    for each in others:
        contents.add(each)
    return contents.text()
