"""A reason for which running past work may repeat an effect."""

from msgspec import Struct

from fencepost.models.rerun.reason_codes import OTHER_RUNS


class ReasonForm(Struct, frozen=True, omit_defaults=True):
    """A reason for caution: a stable code with the facts that apply to it. Clients must tolerate unknown codes.

    Attributes:
        text: the reason in words, which may change; absent if it calls for no caution.
        run_id: the other run that may have done the work.
        kind: of that run: `manual`, `scheduled` or `overlapping`.
        state: of that run.
        is_resolved_done: a person resolved that run as done.
        has_other_params: that run's parameters are known to differ from this work's.
        at: when that run finished, or the time of the restore, backup, retiming or removal.
        before_rewind: `at` is the time of a later clock rewind, which replaced the event's own.
        attempt: the number of one of the work's own attempts.
        duration_s: how long that attempt ran, or the age of the backup.
        count: the number of further runs or of attempts.
        succeeded: how many of the further runs succeeded or are resolved as done.
        keys: the edited keys of the schedule file.
        holder: the run or resolution that holds the work's period of `once`, in words.
        command: the rerun with the new definition.
        dependants: NAMESPACE/NAME of the schedules that it concerns, if the work's success would start them.
        upstream: NAMESPACE/NAME of the schedule whose reason it is, if the command runs that upstream.
    """

    code: str
    text: str | None = None
    run_id: str | None = None
    kind: str | None = None
    state: str | None = None
    is_resolved_done: bool = False
    at: str | None = None
    before_rewind: bool = False
    attempt: int | None = None
    duration_s: float | None = None
    count: int | None = None
    succeeded: int | None = None
    keys: tuple[str, ...] = ()
    command: str | None = None
    dependants: tuple[str, ...] = ()
    upstream: str | None = None
    holder: str | None = None
    has_other_params: bool = False

    @property
    def is_about_other_runs(self) -> bool:
        return self.code in OTHER_RUNS

    @property
    def successes(self) -> int:
        """How many other runs it names or counts that succeeded or are resolved as done."""
        if self.succeeded is not None:
            return self.succeeded
        return int(self.state == "Succeeded" or self.is_resolved_done)

    @property
    def is_unfinished(self) -> bool:
        """Whether it names a run that may still do the work."""
        return self.run_id is not None and self.at is None
