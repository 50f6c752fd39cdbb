"""Gives the withheld secrets back to a development server that starts the application again in a child process."""

import os
import subprocess
from collections.abc import Mapping
from functools import cache, wraps
from typing import Any, Final

from fencepost.worker.task import CURRENT_RUN
from fencepost.worker.withheld_secrets import WITHHELD

_CHILD_MARKERS: Final = ("RUN_MAIN", "WERKZEUG_RUN_MAIN")
"""The variables by which the reloaders of Django and Flask mark their child."""


@cache
def pass_secrets_to_reloaders() -> None:
    """Wrap `subprocess.Popen`, once. A reloader copies the environment after the application has started its worker."""
    start = subprocess.Popen.__init__

    @wraps(start)
    def start_with_secrets(*args: Any, **options: Any) -> None:  # noqa: ANN401 - forwarded
        if _is_reloader_child(options.get("env") or {}):
            options["env"] = {**WITHHELD.variables, **options["env"]}
        start(*args, **options)

    subprocess.Popen.__init__ = start_with_secrets  # type: ignore[method-assign]  # reloaders have no hook for this


def _is_reloader_child(env: Mapping[str, str]) -> bool:
    if CURRENT_RUN.get() is not None:
        return False
    names = set(env)  # `os.environb` refuses to look up a string
    return any(marker in names and marker not in os.environ for marker in _CHILD_MARKERS)
