"""Checks the defaults of tasks with a voter's own rules, which `@task` cannot import."""

from collections.abc import Collection

import msgspec

from fencepost.models.file_keys import FILE_KEYS
from fencepost.models.jobs import JobBody
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.spelling import Normalizer
from fencepost.worker.task_policy import with_task_defaults
from fencepost.worker.task_warnings import current_names


def invalid_setting_notes(among: Collection[str]) -> list[str]:
    """Return a note for each of these tasks whose defaults a voter would refuse."""
    problems = {name: _first_problem(name) for name in current_names() if name in among}
    return [
        f"task {name} has an invalid setting, so jobs and schedules that inherit it are refused: {problem}"
        for name, problem in problems.items()
        if problem is not None
    ]


def _first_problem(task: str) -> str | None:
    job = with_task_defaults({"namespace": "default", "id": "check", "call": {"task": task}})
    try:
        normalized = Normalizer(literal=str).normalize(job, JobBody)  # a call has no value that needs its literal
        job_spec(msgspec.convert(normalized, JobBody), at_ms=0)
    except InvalidDefinition as error:
        setting = ".".join(FILE_KEYS.get(key, key) for key in map(str, error.keys))
        return f"{setting.removeprefix('call.')}: {error}"
    except msgspec.ValidationError as error:
        return str(error)
    return None
