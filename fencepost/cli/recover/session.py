"""What the steps of one call share: the terminal, the credentials, and the record for the summary."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final, Self

from msgspec import structs

from fencepost.cli.arguments import schedule_name
from fencepost.cli.output import Good, Part
from fencepost.cli.recover.accounts import Account
from fencepost.cli.recover.dialog import Dialog
from fencepost.client import api
from fencepost.client.sync import Client
from fencepost.conditions import health
from fencepost.config.nearest import quoted
from fencepost.errors import Failure, InputError, NoResponse, Uncertain
from fencepost.models.calls import Read
from fencepost.models.common import NAME_FORM, ActionForm
from fencepost.models.runs import ShowForm
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.ids import NAME

PROGRESS_ROWS: Final = 1_000


@dataclass(frozen=True, slots=True)
class Scope:
    """The work to ask about: all, a namespace's or a schedule's.

    Attributes:
        schedule: NAMESPACE/NAME.
    """

    namespace: str | None = None
    schedule: str | None = None

    @classmethod
    def parse(cls, text: str | None, namespace: str | None = None) -> Self:
        """Read the command's argument and its `--namespace`. Raises InputError."""
        if namespace is not None and not NAME.fullmatch(namespace):
            raise InputError(f"invalid namespace {quoted(namespace)}: expected {NAME_FORM}")
        scope = cls._parse_name(namespace if text is None else text)
        if namespace not in {None, scope.namespace}:
            raise InputError(f"{scope.name} is not in --namespace {namespace}; give only one of them")
        return scope

    @classmethod
    def _parse_name(cls, text: str | None) -> Self:
        if text is None or NAME.fullmatch(text):
            return cls(text)
        if "/" not in text:
            raise InputError(f"invalid namespace {quoted(text)}: expected {NAME_FORM}")
        name = schedule_name(text)
        return cls(name.namespace, f"{name.namespace}/{name.name}")

    def includes(self, full_name: str) -> bool:
        return self.namespace in {None, full_name.partition("/")[0]} and self.schedule in {None, full_name}

    @property
    def name(self) -> str:
        return self.schedule or self.namespace or ""

    @property
    def command(self) -> str:
        return f"fencepost recover {self.name}".rstrip()


@dataclass(slots=True)
class Session:
    """One call of the command.

    Attributes:
        own: reads, resolves and launches.
        recovery: attests, and does nothing else unless it is also `own`.
        attester: the person's name, once they have given it.
        attested: the IDs of the runs that this call attested.
        attested_places: where those ran; see `Situation.place`.
        rerun_failures: the Failed runs that this call ran again, as they were before, by ID.
        queued_runs: the IDs of the runs that this call reran or backfilled, in that order.
        changes: a sentence on each committed change.
        waiting_dependants: the schedules whose backfills the replies to resolutions have offered.
        partly_done: how to finish each piece of work for which that was the answer, by `Subject.key`.
        cited: the details of the other runs that cautions name, by ID; only for what never changes.
        unconfirmed: the changes that may or may not have been committed.
        referrals: paragraphs on what these questions cannot settle, each with its next command.
        heading: of the current step, until its first question has printed it.
    """

    dialog: Dialog
    scope: Scope
    own: Account
    recovery: Account | None
    new_key: Callable[[], str]
    attester: str | None = None
    attested: set[str] = field(default_factory=set)
    attested_places: set[tuple[str | None, ...]] = field(default_factory=set)
    rerun_failures: dict[str, ShowForm] = field(default_factory=dict)
    queued_runs: list[str] = field(default_factory=list)
    changes: list[str] = field(default_factory=list)
    waiting_dependants: set[str] = field(default_factory=set)
    partly_done: dict[str, str] = field(default_factory=dict)
    cited: dict[str, ShowForm | None] = field(default_factory=dict)
    unconfirmed: list[str] = field(default_factory=list)
    referrals: list[Sequence[Part]] = field(default_factory=list)
    has_queued_work: bool = False
    heading: str | None = None

    @property
    def client(self) -> Client:
        return self.own.client

    @property
    def is_operator(self) -> bool:
        return self.own.caller.role == "operator"

    def read[T](self, call: Read[T]) -> T:
        return self.client.read(call).value

    def try_read[T](self, call: Read[T]) -> T | Failure:
        """Return the value, or the cluster's refusal. Raises NoResponse."""
        try:
            return self.read(call)
        except NoResponse:
            raise
        except Failure as refusal:
            return refusal

    def read_workers(self) -> StatusForm:
        """Return a status of which only the workers are current. A whole one costs far more during an outage."""
        with suppress(Failure):
            return health.with_workers(self.own.first_status, self.read(api.workers()))
        return structs.replace(self.own.first_status, workers=None)  # only the owner knows them

    def report_progress[T](self, values: Iterable[T], description: str) -> Iterator[T]:
        """Yield the values, and print a line such as "2,000 runs read..." after each `PROGRESS_ROWS`."""
        for count, value in enumerate(values, 1):
            yield value
            if count % PROGRESS_ROWS == 0:
                self.dialog.show(f"  {count:,} {description}...")

    def take_heading(self) -> str:
        """Return the line that sets a question apart from the previous one."""
        line = f"=== {self.heading} ===" if self.heading else "=" * 20
        self.heading = None
        return line

    def record(self, sentence: str) -> None:
        self.changes.append(sentence)
        self.dialog.show(Good(sentence))

    def note_dependants(self, backfills: Iterable[ActionForm]) -> None:
        self.waiting_dependants.update(each.schedule for each in backfills if each.schedule)

    def refer(self, *paragraph: Part) -> None:
        if paragraph not in self.referrals:
            self.referrals.append(paragraph)

    def refer_to_operator(self) -> None:
        self.refer(
            "Only an operator can run work again, or decide on failed and skipped work. Ask one to run"
            f" `{self.scope.command}`."
        )

    @contextmanager
    def changing(self, description: str) -> Iterator[None]:
        """Enclose a request and the `record` of its result, so that no interruption hides it from the summary."""
        try:
            yield
        except Uncertain, KeyboardInterrupt:
            self.unconfirmed.append(description)
            raise
