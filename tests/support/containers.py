"""Parses `deploy/container` so that it can be tested without a container engine."""

from pathlib import Path
from typing import Any

import yaml

FOLDER = Path(__file__).parents[2] / "deploy" / "container"


def services() -> dict[str, Any]:
    """Return the Compose services, with `$$` unescaped."""
    text = (FOLDER / "compose.yaml").read_text().replace("$$", "$")
    found: dict[str, Any] = yaml.safe_load(text)["services"]
    return found


def build_steps() -> list[tuple[str, str]]:
    """Return (instruction, arguments) for each line of the build stage."""
    stage = (FOLDER / "Containerfile").read_text().split("\nFROM ")[1]
    lines = [line for line in stage.splitlines()[1:] if line and not line.startswith("#")]
    return [(word, rest) for word, _, rest in (line.partition(" ") for line in lines)]
