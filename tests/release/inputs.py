"""The hash under which the release check stores its results.

It covers every tracked file, because tests also read the manual, the changelog, the workflows and each other.
It leaves out only the dates of the release, which `deploy/release/check_tag.py` checks instead.
"""

import hashlib
import re
import subprocess
from pathlib import Path

RELEASE_DATES = {
    b"CHANGELOG.md": rb"^(## \S+) \((?:unreleased|\d{4}-\d\d-\d\d)\)$",
    b"deploy/debian/changelog": rb"^( -- .+>)  \w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d [+-]\d{4}$",
    b"docs/operate/upgrade.md": rb"^(\| [\d.]+ \| \d+) \| (?:Unreleased|This release \(\d{4}-\d\d-\d\d\)) \|$",
}
"""The first match in each file is the line that dates the newest release. Only its group is hashed."""


def hash_inputs(checkout: Path) -> str:
    """Return a hash of the files in the current commit. Dating a release does not change it."""

    def git(*words):
        return subprocess.check_output(["git", *words], cwd=checkout)

    digest = hashlib.sha256()
    for entry in git("ls-tree", "-r", "-z", "HEAD").split(b"\0")[:-1]:
        fields, _, path = entry.partition(b"\t")
        mode, _, object_id = fields.split()
        content = object_id
        if pattern := RELEASE_DATES.get(path):
            content = re.sub(pattern, rb"\1 DATE", git("cat-file", "blob", object_id), count=1, flags=re.MULTILINE)
        digest.update(repr((path, mode, content)).encode())
    return digest.hexdigest()[:16]
