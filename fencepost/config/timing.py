"""Parses the `[timing]` table into each component's `Timing` record."""

import dataclasses
import math
from collections.abc import Mapping
from typing import Any, Final

from fencepost.cluster.ports import Timing as RaftTiming
from fencepost.config.nearest import quoted, suggestion
from fencepost.config.toml_file import TomlFile
from fencepost.duration import BadDuration, parse_duration_ms
from fencepost.runner.settings import Timing as RunnerTiming
from fencepost.worker.timing import Timing as WorkerTiming

MAX_DURATION_S: Final = 366 * 86_400.0


def parse_timing[Timing: (RaftTiming, RunnerTiming, WorkerTiming)](
    file: TomlFile, configured: Mapping[str, float | str], record: type[Timing], *others: type[Any]
) -> Timing:
    """Build one component's timing record from the configured durations and its defaults.

    Args:
        others: timing records of other components that share the table.

    Raises:
        InputError: a key is unknown to all components, or a duration is out of range.
    """
    valid = {each.name for one in (record, *others) for each in dataclasses.fields(one)}
    seconds = {key: _to_seconds(file, key, value) for key, value in configured.items()}
    for key, value in seconds.items():
        if key == "tick_s" and "commit_delay_s" in valid:
            raise file.error_at(("timing", key), "timing.tick_s was removed; rename it to commit_delay_s")
        if key not in valid:
            raise file.error_at(("timing", key), f"unknown key {quoted(key)} in [timing]; {suggestion(key, valid)}")
        if not (math.isfinite(value) and 0 < value <= MAX_DURATION_S):
            raise file.error_at(
                ("timing", key), f"timing.{key} must be a number of seconds, more than 0, at most {MAX_DURATION_S:.0f}"
            )
    own_fields = {each.name for each in dataclasses.fields(record)}
    return record(**{key: value for key, value in seconds.items() if key in own_fields})


def _to_seconds(file: TomlFile, key: str, value: float | str) -> float:
    """Convert a duration string to seconds, raising InputError if it is invalid; return a number unchanged."""
    try:
        return parse_duration_ms(value) / 1000 if isinstance(value, str) else value
    except BadDuration as error:
        raise file.error_at(("timing", key), f"{quoted(key)} in [timing]: {error}") from error
