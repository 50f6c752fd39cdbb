"""Limits, enumerations and base types shared by the API's resources and the scheduler."""

import shlex
from collections.abc import Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Final, Literal, Self, TypeAlias, get_args

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from fencepost.models.rerun.marks import Mark
from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, SENTENCES, Assessment, ReasonForm
from fencepost.worker.protocol.targets import NAME_PATTERN

# Per request. The state machine enforces these too, so changing one needs a new cluster version.
MAX_SCHEDULES: Final = 1_000
MAX_POOLS: Final = 100
MAX_CALENDARS: Final = 100
MAX_ENDPOINTS: Final = 1_000
MAX_RULES: Final = 100
MAX_ATTESTED: Final = 1_000

MAX_LISTED: Final = 100
"""The length at which the status response truncates a list."""
DEFAULT_WINDOW_S: Final = 3_600
"""The catch-up window of a schedule that sets none. Required work can start later."""
DEFAULT_RETENTION_S: Final = 30 * 86_400
ClusterEventType: TypeAlias = Literal["no_worker", "voter_away"]
"""Cluster-wide events that a notification rule can subscribe to."""
EventType: TypeAlias = (
    Literal["failed", "recovered", "unknown", "missed", "overdue", "endpoint_off", "succeeded", "stranded", "condition"]
    | ClusterEventType
)
"""Event types that a notification rule can subscribe to."""
_KnownRunState: TypeAlias = Literal[
    "Pending", "Active", "Cancelling", "Unknown", "Succeeded", "Failed", "Cancelled", "Quiesced", "Skipped"
]
RUN_STATES: Final[tuple[str, ...]] = get_args(_KnownRunState)
if TYPE_CHECKING:  # type checkers catch a misspelled state, but a newer server may send one that is not listed
    RunStateName: TypeAlias = _KnownRunState
    JobStateName: TypeAlias = Literal["Scheduled", _KnownRunState]
else:
    RunStateName = JobStateName = str
Overlap: TypeAlias = Literal["skip", "queue_one", "queue_all", "cancel_previous", "allow"]
Source: TypeAlias = Literal["code", "file", "client"]
"""Where a definition was written: in `fencepost.schedule`, in a schedule file, or by a program at run time."""
Gap = Literal["next", "skip"]
Fold = Literal["first", "last", "both"]


class Launch(StrEnum):
    """Whether an occurrence was launched."""

    NEVER = "never_launched"
    POSSIBLE = "may_have_run"
    DECLINED = "deliberately_skipped"


MAX_BODY_BYTES: Final = 1 << 20
MAX_ATTEMPT: Final = 2**31 - 1
Name = Annotated[str, Meta(pattern=rf"^{NAME_PATTERN}\Z")]
Group = Annotated[str, Meta(min_length=1, max_length=200)]
NAME_FORM: Final = "1 to 64 of a-z, 0-9, '.', '_', '-', beginning and ending with a letter or digit"
NAME_CONSTRAINT: Final = "`str` matching regex " + repr(rf"^{NAME_PATTERN}\Z")
"""How a msgspec error refers to `Name`."""
RunId = Annotated[str, Meta(min_length=1, max_length=64)]
AuditText = Annotated[str, Meta(min_length=1, max_length=1024)]


class ScheduleName(Struct, frozen=True, forbid_unknown_fields=True):
    """Identifies a schedule or endpoint. Body of POST /v1/delete."""

    namespace: Name
    name: Name


class Decided(Struct):
    """The change is committed.

    Attributes:
        again: this is the stored response to an earlier request with the same Idempotency-Key.
    """

    again: bool


JOB_PREFIX: Final = "job:"
"""The prefix of the schedule names of one-off jobs. It is invalid in any other name."""
LOST_RESULT_CODES: Final = frozenset({"job_outcome_unknown", "key_before_restore", "key_too_old"})
"""Error codes of a change whose result was pruned or lost in a restore. Its outcome is unknown, and stays so on a retry."""


UNCHECKED: Final = f"{SENTENCES[MAY_HAVE_RUN]} Check its effects first."
"""The caution of a command whose work nothing has examined, such as one in a result that an earlier release stored."""


class ActionForm(Struct, frozen=True, kw_only=True, rename={"first": "from", "last": "to", "line": "command"}):
    """A suggested command that runs past work, with what to know before you run it.

    Attributes:
        verdict: `never_launched`, `may_have_run` or `succeeded`. Treat any other as `may_have_run`.
        caution: why the command could repeat work, in words; null only if it is safe to run.
        reasons: the evidence behind `caution`, one row per fact. Successful and unfinished runs come first.
        run_id: for `rerun` and `redeliver`.
        schedule: NAMESPACE/NAME, for `backfill` and `trigger`.
        first: the start of a backfill, or of an endpoint's redelivery.
        last: the end of a backfill.
        endpoint: NAMESPACE/NAME, if the command redelivers every webhook that this endpoint has not received.
        include_skipped: send this with the backfill request.
        force: send this with the backfill request.
        current: send this with the rerun request, to use the schedule's current definition.
        mark: send it as the request's `mark`, so that the request is refused if the work has changed meanwhile.
        line: the CLI command. It includes the `mark`, so it does nothing once the work has changed.
    """

    verb: Literal["rerun", "redeliver", "backfill", "trigger"]
    caution: str | None = UNCHECKED
    run_id: str | None = None
    schedule: str | None = None
    first: str | None = None
    last: str | None = None
    endpoint: str | None = None
    include_skipped: bool = False
    force: bool = False
    current: bool = False
    mark: str | UnsetType = UNSET
    line: str | UnsetType = UNSET
    reasons: tuple[ReasonForm, ...] = ()
    verdict: str = MAY_HAVE_RUN

    def assessed(self, assessment: Assessment) -> Self:
        """Return it with a verdict, whose caution replaces the default one. Only doubt makes work need force."""
        assessment = assessment.covering(Assessment()) if self.force else assessment
        return replace(self, verdict=assessment.verdict, reasons=assessment.reasons, caution=assessment.caution)

    def offered(self, mark: Mark | str | None) -> Self:
        """Return it with its mark, and with `command` as a field for scripts."""
        marked = replace(self, mark=UNSET if mark is None else str(mark))
        return replace(marked, line=marked.command)

    @property
    def command(self) -> str:
        """The command line. Never print it without its caution."""
        return f"{self.unmarked_command} --as-of {shlex.quote(self.mark)}" if self.mark else self.unmarked_command

    @property
    def unmarked_command(self) -> str:
        """The command line without its mark. Actions that run the same work have the same one."""
        words = ["fencepost", self.verb, *self._selection()]
        flags = {"--include-skipped": self.include_skipped, "--force": self.force, "--current": self.current}
        words += [flag for flag, is_set in flags.items() if is_set]
        return shlex.join(filter(None, words))

    def _selection(self) -> Sequence[str | None]:
        """Return the words that select the work."""
        if self.endpoint is not None:
            return ["--endpoint", self.endpoint, "--since", self.first]
        if self.first is not None:
            return [self.schedule, "--from", self.first, "--to", self.last]
        return [self.run_id or self.schedule]

    @property
    def caution_clause(self) -> str | None:
        """The caution in lower case and without its full stop."""
        return self.caution and self.caution[0].lower() + self.caution[1:].removesuffix(".")

    def advise(self, purpose: str) -> str:
        """Return the caution and then the command, for running text, without a final full stop.

        Args:
            purpose: introduces the command, such as `To run it`.
        """
        offer = f"{purpose}: `{self.command}`"
        return offer if self.caution is None else f"{self.caution} {offer}"

    def advise_in_clause(self, purpose: str) -> str:
        """Like `advise`, for a message that is one lower-case sentence."""
        return "; ".join(filter(None, (self.caution_clause, f"{purpose}, run `{self.command}`")))


class BulkAction(ActionForm, frozen=True, kw_only=True):
    """A command that selects its runs by filters. A response has only its command line.

    Attributes:
        filters: options and their values, unquoted.
    """

    filters: tuple[str, ...]

    @property
    def preview_command(self) -> str:
        """The command line that lists the runs as they are now, and so needs no mark or caution."""
        return f"{self.unmarked_command} --dry-run"

    def _selection(self) -> Sequence[str]:
        return self.filters


def retry_now_command(run_id: str) -> str:
    """Return the command that ends a retry's wait. It adds no attempt, so it has no mark or caution."""
    return BulkAction(verb="rerun", filters=(run_id, "--state", "Pending")).command


def cautioned_commands(actions: Sequence[ActionForm], commands: Sequence[str]) -> list[tuple[str | None, str]]:
    """Return the caution and command of each backfill that a resolution suggests. Old stored results have only `commands`."""
    return [(each.caution, each.command) for each in actions] or [(UNCHECKED, command) for command in commands]
