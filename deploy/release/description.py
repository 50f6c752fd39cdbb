"""Turns the README into the package's description. A package index cannot resolve its relative links.

It needs only the standard library, because setup.py runs it.
"""

import re

_CODE_OR_RELATIVE_LINK = re.compile(
    r"(?ms)^ *```.*?^ *```$|`[^`\n]+`|(?P<image>!?)\[(?P<label>[^\[\]\n]*)\]\((?P<target>[^):#\s][^):\s]*)\)"
)
_MANUAL_NOTE = "\nThe package includes the manual: `fencepost docs` lists its pages.\n"


def describe(readme: str, version: str, repository: str | None) -> str:
    """Point relative links at the version's tag in a GitHub repository.

    Without a repository, a link becomes its label, and an image is left out.
    """

    def rewrite(found: re.Match[str]) -> str:
        if found["target"] is None:
            return found[0]
        if repository is None:
            return "" if found["image"] else found["label"]
        view = "raw" if found["image"] else "blob"
        url = f"{repository.rstrip('/').removesuffix('.git')}/{view}/v{version}/{found['target']}"
        return f"{found['image']}[{found['label']}]({url})"

    return _CODE_OR_RELATIVE_LINK.sub(rewrite, readme) + _MANUAL_NOTE
