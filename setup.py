"""Package layout and description; all other metadata is in pyproject.toml.

`cluster/`, `runner/` and `worker/` are top-level directories that install inside the `fencepost` package. The symbolic
links under `fencepost/` serve type checkers and linters. The build must not use them, because zip archives and some
checkouts turn them into plain files.
"""

import runpy
import shutil
import tomllib
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

PACKAGE_DIRS = {
    "fencepost": "fencepost",
    "fencepost.cluster": "cluster",
    "fencepost.runner": "runner",
    "fencepost.worker": "worker",
}
MANUAL = runpy.run_path("deploy/manual/bundle.py")


class BuildWithManual(build_py):
    """Also packages the manual, for `fencepost docs` and the MCP server."""

    def run(self) -> None:
        """Copy the modules, then the manual."""
        if not self.editable_mode:
            # pip builds in the checkout, where an earlier build may have left modules that no longer exist.
            shutil.rmtree(Path(self.build_lib, "fencepost"), ignore_errors=True)
        super().run()
        if not self.editable_mode:
            MANUAL["write"](Path(self.build_lib, "fencepost", "manual", "files"))


class SourceWithManual(sdist):
    """Also archives the manual and the files that it links to."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        """Add them to the files that setuptools has found."""
        super().make_release_tree(base_dir, sorted({*files, *MANUAL["collect"]()}))


def read_description() -> str:
    project = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))["project"]
    repository = project.get("urls", {}).get("Repository")
    describe = runpy.run_path("deploy/release/description.py")["describe"]
    return describe(Path("README.md").read_text(encoding="utf-8"), project["version"], repository)


packages = {
    ".".join((package, *init.parent.relative_to(directory).parts))
    for package, directory in PACKAGE_DIRS.items()
    for init in Path(directory).rglob("__init__.py")
}
setup(
    long_description=read_description(),
    long_description_content_type="text/markdown",
    packages=sorted(packages),
    package_dir=PACKAGE_DIRS,
    include_package_data=False,  # pyproject.toml lists the data files; the default warns about their folders
    cmdclass={"build_py": BuildWithManual, "sdist": SourceWithManual},
)
