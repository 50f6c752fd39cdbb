"""Print a requirements file with the lowest version that pyproject.toml allows of each dependency that users install."""

import sys
import tomllib
from pathlib import Path

from packaging.requirements import Requirement

PROJECT = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]


def lowest_pins(project):
    """Return `NAME==VERSION` for each dependency and each extra but `dev`. Raises ValueError for a missing bound."""
    extras = [each for name, group in project["optional-dependencies"].items() if name != "dev" for each in group]
    pins = []
    for requirement in map(Requirement, [*project["dependencies"], *extras]):
        bounds = [each.version for each in requirement.specifier if each.operator in {">=", "=="}]
        if len(bounds) != 1:
            raise ValueError(f"{requirement} needs one lower bound, written with >= or ==")
        pins.append(f"{requirement.name}=={bounds[0]}")
    return pins


if __name__ == "__main__":
    sys.stdout.writelines(f"{pin}\n" for pin in lowest_pins(PROJECT))
