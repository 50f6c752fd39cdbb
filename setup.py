"""Package layout; all other metadata is in pyproject.toml.

`cluster/`, `runner/` and `worker/` are top-level directories that install inside the `fencepost` package. The symbolic
links under `fencepost/` serve type checkers and linters. The build must not use them, because zip archives and some
checkouts turn them into plain files.
"""

import shutil
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py

PACKAGE_DIRS = {
    "fencepost": "fencepost",
    "fencepost.cluster": "cluster",
    "fencepost.runner": "runner",
    "fencepost.worker": "worker",
}


class BuildWithRunbook(build_py):
    """Also packages the recovery runbook, which the MCP server offers as a resource."""

    def run(self) -> None:
        """Copy the modules, then the runbook."""
        super().run()
        if not self.editable_mode:
            shutil.copyfile("docs/recovery.md", Path(self.build_lib, "fencepost", "mcp", "recovery.md"))


packages = {
    ".".join((package, *init.parent.relative_to(directory).parts))
    for package, directory in PACKAGE_DIRS.items()
    for init in Path(directory).rglob("__init__.py")
}
setup(packages=sorted(packages), package_dir=PACKAGE_DIRS, cmdclass={"build_py": BuildWithRunbook})
