"""Folds the one-off jobs of a page that differ only in what identifies them, so that each kind is examined once."""

import json
from collections.abc import Callable, Hashable, Iterable
from typing import Final, NamedTuple

import msgspec

from fencepost.error_digest import digest_stored_error
from fencepost.models.outstanding.decisions import MAX_ARGUMENT_CHARS, DecisionForm, LikeJob
from fencepost.models.rerun.marks import Mark
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.outstanding.job_shapes import ShapedJob
from fencepost.runner.ids import format_timestamp, job_id
from fencepost.runner.management.advice.outstanding.failure_groups import identifiers_of
from fencepost.worker.protocol import Target, TaskTarget

_decode_tails: Final = msgspec.json.Decoder(list[str]).decode
_encode_arguments: Final = json.JSONEncoder(ensure_ascii=False).encode


class _Model(NamedTuple):
    item: DecisionForm
    tails: str


class Folder:
    """Remembers the first item of each kind on one page.

    Args:
        is_brief: the items have no group, so their errors need not match.
    """

    def __init__(self, generation: int, *, is_brief: bool) -> None:
        self._generation = generation
        self._is_brief = is_brief
        self._models: dict[Hashable, _Model] = {}

    def list_jobs(
        self, jobs: Iterable[ShapedJob], describe: Callable[[str], DecisionForm | None], room: int
    ) -> tuple[list[DecisionForm | LikeJob], int]:
        """Add each job to the `alike` of an earlier item, or else `describe` its run, at most `room` times.

        Return the new items and entries, and the number of jobs that were taken.
        """
        found: list[DecisionForm | LikeJob] = []
        taken = 0
        for job in jobs:
            taken += 1
            target = None if self._is_brief else queries.verify_target(job.target, job.digest)
            kind = job.shape if self._is_brief else _kind_of(job, target)
            if model := self._models.get(kind):
                found.append(like := self._describe_like(job, target, model))
                model.item.alike.append(like)
                continue
            if item := describe(job.run_id):
                found.append(item)
                if not (item.run and item.run.may_be_complete):  # an override covers only one run
                    self._models[kind] = _Model(item, job.tails)
            if not (room := room - 1):
                break
        return found, taken

    def _describe_like(self, job: ShapedJob, target: Target | None, model: _Model) -> LikeJob:
        arguments = _encode_arguments(target.args) if model.item.call and isinstance(target, TaskTarget) else None
        return LikeJob(
            run_id=job.run_id,
            job_id=job_id(job.name),
            at=format_timestamp(job.at_ms),
            mark=str(Mark(self._generation, job.revision)),
            arguments=arguments and arguments[:MAX_ARGUMENT_CHARS],
            has_other_errors=bool(model.item.errors) and job.tails != model.tails,
        )


def _kind_of(job: ShapedJob, target: Target | None) -> Hashable:
    """Jobs of one kind are in one `failure_group`, in which an error without a digest stands alone."""
    identifiers = identifiers_of(job.name, target)
    digests = [digest_stored_error(tail, identifiers) for tail in _decode_tails(job.tails)]
    return job.run_id if None in digests else (job.shape, target is None, *digests)
