"""Requests and responses for the cluster, its voters and its workers."""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.calls import Mutation, Subject
from fencepost.models.common import Decided, Name
from fencepost.models.outstanding.late import LateGroupForm, UnknownGroupForm
from fencepost.models.outstanding.outstanding_work import OutstandingForm, OutstandingGroupForm
from fencepost.models.status.conditions import (
    ConditionForm,
    ContradictedForm,
    FailingWorkerForm,
    ForgottenIdsForm,
    LeftoverWorkForm,
    PastTimeoutForm,
    PausedForm,
    QuotaForm,
    RetryingForm,
    SurveyForm,
    TaskHelpersForm,
    UnappliedForm,
    UnresolvedHostForm,
    UnsuccessfulJobsForm,
    UntrackedPodForm,
)
from fencepost.models.status.consoles import ConsoleForm
from fencepost.models.status.latest_run import LatestRunForm

ALLOW_POOL_HINT = (
    "run `fencepost worker pools NAME POOL,...` or, for a file-based credential, extend `pools` of its [[principal]] on"
    " every voter and reload them"
)
SERVE_POOL_HINT = (
    "add it to a worker: if `init` created the worker, extend `pools` of its [[principal]] on every voter and reload"
    " them; if it was invited, run `fencepost worker pools NAME POOL,...`"
)
UNLIST_POOLS_HINT = "delete `pools` from its worker.toml and restart it, so that it serves the pools of its credential"
MAX_SOURCE_CHARS: Final = 100
REPORT_REFUSAL_S: Final = 30
"""How often `fencepost up` repeats a refused apply, and its report of the refusal."""


class Healthy(Struct):
    """The process is serving requests."""

    healthy: Literal[True]


class Ready(Struct):
    """The voter is ready; includes the current leader."""

    ready: Literal[True]
    leader: str


class NotReady(Struct):
    """The voter is not ready.

    Attributes:
        why: explanation.
    """

    ready: Literal[False]
    leader: str | None
    why: str


class VoterForm(Struct, frozen=True):
    """A voter as seen by the responding voter.

    Attributes:
        disk_id: its current disk identity; null while disconnected.
        suffrage: whether it counts toward a majority. Only `voter` does. A replacement is `not_accepted` until
            `fencepost voter replace`, and then `catching_up`; the disk that it replaced is `retired`. It is `unknown`
            if the responding voter is itself not accepted yet, and null while disconnected.
        disk_low: its disk is nearly full; no new work starts while this is true of a majority.
        disk_full: it reported a full disk to the leader; it cannot lead, vote or replicate until space is freed.
        version: the highest cluster version that it supports; null while disconnected.
        tzdata: version of its time zone data; null if it is disconnected or does not report one.
        clock_ahead_s: its clock offset from the responding voter; null for that voter and without recent contact.
        behind: it lacks some of the cluster's changes and is not catching up, so it does not count toward a majority.
        free_bytes: in its data directory; null if it is disconnected or does not report it.
        data_bytes: the size of its database, and so of a copy that it sends to another voter; null like `free_bytes`.
        reusable_bytes: the part of `data_bytes` that is unused, and can hold new data; null like `free_bytes`.
        held_version: the cluster version that its `FENCEPOST_HOLD_CLUSTER_VERSION` pins, as last reported; null if unset.
        slow_sync_ms: the duration of its latest disk sync, if that exceeded `raft_min_s` in the last minute.
        outdated: it runs, but the other voters refuse it, because its release or `held_version` is too old.
    """

    name: str
    connected: bool
    applied_index: int
    disk_id: str | None
    suffrage: str | None
    disk_low: bool
    disk_full: bool
    version: int | None
    clock_ahead_s: float | None
    tzdata: str | None
    behind: bool = False
    free_bytes: int | None = None
    data_bytes: int | None = None
    reusable_bytes: int | None = None
    held_version: int | None = None
    slow_sync_ms: int | None = None
    outdated: bool = False


class PlacesForm(Struct, frozen=True):
    """A worker's total and occupied slots, as of its last poll.

    Attributes:
        kind: the kind of work that the slots are reserved for; null for shared slots.
        pool: the pool that the slots are reserved for; null for shared slots. Of `most` slots in all, `taken` are in use.
    """

    kind: str | None
    pool: str | None
    taken: int
    most: int


class WorkerForm(Struct, frozen=True):
    """A worker that polls the owner.

    Attributes:
        drained: when an operator drained it, so that it gets no new jobs; otherwise null.
        takes_nothing: it is idle but reports no free slots.
        pools: pools that it serves; null for all.
        denied_pools: pools that it lists but its credential does not allow.
        listed_pools: pools to which its own configuration restricts it; null if there is no such restriction.
        places: its slots, by kind and then by pool.
        host: the name or instance ID of its host; null if it reports none.
        free_bytes: in its data directory; null if it does not report it.
        free_inodes: in its data directory; null if it does not report them.
        certificate_days: days until the certificate that its next start will use expires; null if it does not report that.
        namespaces: namespaces that it serves; null for all.
    """

    name: str
    incarnation: str
    last_contact_s: float
    drained: str | None
    takes_nothing: bool
    pools: list[str] | None
    places: list[PlacesForm]
    denied_pools: list[str] = []
    listed_pools: list[str] | None = None
    host: str | None = None
    free_bytes: int | None = None
    free_inodes: int | None = None
    certificate_days: int | None = None
    namespaces: list[str] | UnsetType | None = UNSET


class TroubledForm(LatestRunForm, frozen=True, kw_only=True):
    """An unhealthy schedule (`NAMESPACE/NAME`), and the run that shows its problem.

    Attributes:
        by: what keeps it unhealthy: failed, unknown, missed or overdue.
        task: the Python task that it calls, if any.
        problem: a more current and exact `by`, which can also be interrupted, recovering, blocked or behind.
        may_heal: notifications wait, because it may soon succeed by itself, or its run has just been attested.
        kind: the kind of work, such as `command`. With `pool`, `user` and `endpoint`, it shows which conditions affect it.
        failures: its runs that failed or were interrupted since its last success, counted up to 100.
        since: when the first of its unsuccessful runs finished.
    """

    name: str
    by: str
    task: str | None = None
    problem: str | None = None
    may_heal: bool = False
    schedule_id: str | None = None
    last_success: str | None = None
    kind: str = ""
    pool: str = ""
    user: str | None = None
    endpoint: str | None = None
    failures: int = 0
    since: str | None = None


class HeldUpForm(Struct, frozen=True):
    """A disabled or failing endpoint (`NAMESPACE/NAME`), its backlog and a suggested fix."""

    name: str
    waiting: int
    says: str


class BlockedPoolForm(Struct, frozen=True):
    """A full pool, its limit, and how many of its slots are held by attempts that await attestation."""

    name: str
    limit: int
    unresolved: int


class UncalledForm(Struct, frozen=True):
    """An enabled schedule or Pending job (`NAMESPACE/NAME`) whose task no worker can currently run, and the reason."""

    name: str
    says: str


StrandedCause = Literal["pool", "kind", "task", "arguments", "user", "version", "drained", "not_started", "slots"]


class StrandedForm(Struct, frozen=True, kw_only=True):
    """The work of a namespace that cannot start for one reason. In a large cluster, the counts lag.

    Attributes:
        cause: why the work cannot start. No worker serves its `pool` or `kind`, has its `task`, accepts its
            `arguments`, allows its `user` or has a recent enough `version`; all that do are `drained`; attempts keep
            failing as `not_started`; or runs have waited a minute for free `slots`. Later releases may add causes.
        subject: the pool, kind, task or user; `*` for several.
        schedules: how many enabled schedules are affected.
        jobs: how many one-off jobs that are not yet due are affected.
        runs: how many runs of schedules and jobs are waiting.
        since: when the oldest of these runs was ready to start; null if none is.
        example: one schedule or job, as `NAMESPACE/NAME`.
        says: the reason for the example, and the fix.
        pool: the pool of `example`.
        absent_workers: worker credentials that may run this work and are not drained, but have no connected worker.
        is_estimate: there are too many jobs to count at once, so `jobs` may be incomplete or minutes old.
    """

    namespace: str
    cause: str
    subject: str
    schedules: int
    jobs: int
    runs: int
    since: str | None
    example: str
    says: str
    pool: str | None = None
    is_estimate: bool = False
    absent_workers: list[str] = []


class RollbackForm(Struct, frozen=True):
    """A worker's evidence that the voters have lost committed history.

    Attributes:
        evidence: `token`, `epoch`, `claim` or `reported`. Clients must tolerate other values.
        detected: when the owner confirmed it.
    """

    worker: str
    evidence: str
    detected: str


class WorkersForm(Struct, frozen=True):
    """Worker and clock status, known only to the owner.

    Attributes:
        workers: workers that have polled this owner and still have a valid credential.
        unheard: undrained workers with a valid credential that have not polled this owner.
        refused: the reason for each worker credential whose requests are being refused.
        uncalled: task calls that no worker can run; long lists are truncated.
        clock: `ok`, `clock_stepped` or `clock_behind`.
        overloaded: namespaces with more work than the cluster can start, and since when; long lists are truncated.
        stranded: work that cannot start, or has waited long; long lists are truncated.
        missing: the workers in `unheard` that had already been out of contact for a long time.
        survey: the longest wait in each pool, and calendars that end soon; null until this owner has checked once.
        rollback_reports: workers that get no work, because they report that the voters lost history; may be truncated.
        untracked_pods: job pods whose attempt is not on record; long lists are truncated.
        refused_definitions: the file or modules of each `fencepost up` whose last apply was refused.
        unapplied: declared schedules that nobody has applied; long lists are truncated.
        truncated: the names of the incomplete lists.
    """

    workers: list[WorkerForm]
    unheard: list[str]
    refused: dict[str, str]
    uncalled: list[UncalledForm]
    clock: str
    overloaded: dict[str, str] = {}
    stranded: list[StrandedForm] | None = None
    rollback_reports: list[RollbackForm] = []
    missing: list[str] = []
    survey: SurveyForm | None = None
    truncated: list[str] = []
    untracked_pods: list[UntrackedPodForm] = []
    unapplied: list[UnappliedForm] = []
    refused_definitions: list[str] = []


class FreezeForm(Struct, frozen=True):
    """The active freeze: start time, principal and reason (null if none was given)."""

    since: str
    by: str
    because: str | None


class CallerForm(Struct, frozen=True):
    """The request's credential; `namespaces` is null if it is unrestricted."""

    name: str
    role: str
    namespaces: list[str] | None


class StatusForm(Struct, frozen=True, kw_only=True):
    """Cluster status as seen by the responding voter.

    Attributes:
        caller: the request's credential.
        cluster_version: the version that all voters support; it rises once all are upgraded and none pins it,
            and never falls.
        owner: name of the owning voter, or null if this one knows of none.
        workers: null unless this voter is the owner.
        unheard: workers that have not contacted this owner (see `WorkersForm`); null unless this voter is the owner.
        refused: why each refused worker credential is refused; null unless this voter is the owner.
        uncalled: schedules and jobs whose task no worker can run; null unless this voter is the owner.
        overloaded: namespaces with more work than can start, and since when; null unless this voter is the owner.
        stranded: work that cannot start, or has waited long; null unless this voter is the owner.
        missing: those of `unheard` that were out of contact long before; null unless this voter is the owner.
        survey: the longest wait in each pool, and calendars that end soon; null unless this voter is the owner.
        untracked_pods: job pods whose attempt is not on record; null unless this voter is the owner.
        refused_definitions: files or modules that `fencepost up` could not apply; empty unless this voter is the owner.
        unapplied: schedules that workers' code declares, but nobody applied; null unless this voter is the owner.
        redirected: workers that keep polling this voter although another one is the owner.
        runs: number of occurrences per state; for a namespace-restricted caller, its own, up to 10,000 each.
        waiting_pools: pools in which a run of the caller's namespaces waits for a worker or for capacity.
        blocked_pools: full pools in which attempts await attestation; for a namespace-restricted caller, only those
            among `waiting_pools`.
        tzdata: version of this voter's time zone database.
        clock: `ok`, `clock_stepped` or `clock_behind`; null unless this voter is the owner.
        now: the time of the cluster's latest stored change; never decreases.
        frozen: null unless the cluster is frozen.
        rollback: null unless lost history has frozen the cluster until a restore.
        rollback_reports: workers that report that the voters lost history; null unless this voter is the owner.
        backup: when the latest verified backup was recorded; null if there is none.
        timing: effective timing settings, in seconds.
        unresolved: attempts in the caller's namespaces that await attestation; `fencepost unknown` lists them.
        troubled: unhealthy enabled schedules, sorted by name; long lists are truncated.
        paused: schedules whose pause has no end and has lasted a day, those that raise `pause_overdue` first.
        truncated: the names of the incomplete lists, and `runs` if its largest counts are lower bounds.
        held_up: failing endpoints, and disabled ones with waiting deliveries; long lists are truncated.
        uncovered_namespaces: namespaces with no notification rule for failures; long lists are truncated.
        untold: notification rules with unconfirmed deliveries, each with a suggested fix.
        rule_endpoints: the endpoints of those rules, by `NAMESPACE/NAME` of the rule.
        trouble: why this voter is not ready; null if it is ready.
        certificates: days until this voter's certificate and the CA certificate (`authority`) expire.
        ca: the CA certificates that this voter trusts, in PEM; null without TLS.
        consoles: empty unless remote access is on.
        in_kubernetes: this voter runs in a pod, so advice is worded for Kubernetes.
        unresolved_hosts: the attempts of `unresolved` by host, except those in `past_timeout`.
        outstanding: the oldest outstanding work in the caller's namespaces; `GET /v1/runs?outstanding=true` lists all.
        outstanding_counts: the exact number of outstanding occurrences in each of those namespaces that has some.
        outstanding_groups: that work by schedule or task; long lists are truncated.
        errors: by run ID, the error of each run that `troubled`, `unsuccessful_jobs` or `outstanding_groups` names, if the
            caller may read its output.
        late: required work that is unfinished after its `required_within`; long lists are truncated.
        unknown_required: required work that awaits attestation, and is not outstanding.
        unpaged_namespaces: the first namespaces with required work whose conditions no enabled rule receives.
        unsuccessful_jobs: one-off jobs that did not succeed in the last 24 hours, by task; tasks that page come first.
        unlisted_jobs: how many jobs `unsuccessful_jobs` leaves out, unless the latest of them is outstanding. If it
            leaves out a task that fails enough to page, `truncated` includes `mass_failures`.
        retrying: work that is being retried after an error; long lists are truncated.
        contradicted: the oldest resolutions that a later report contradicts.
        quotas: those that are at least half used, of namespaces that have credentials of their own.
        forgotten_ids: namespaces that have forgotten the IDs of removed jobs early; long lists are truncated.
        notifies_conditions: whether a rule for all namespaces subscribes to `condition`; null for a
            namespace-restricted caller, or if the cluster version lacks that event.
        checked_at: the later of `now` and this voter's clock. Unlike `now`, it advances while the cluster is idle.
        conditions: everything that needs an operator, as far as the other fields show it.
    """

    caller: CallerForm
    cluster_id: str
    generation: int
    cluster_version: int
    node: str
    role: str
    owner: str | None
    epoch: int
    revision: int
    term: int
    applied_index: int
    voters: list[VoterForm]
    workers: list[WorkerForm] | None
    unheard: list[str] | None
    refused: dict[str, str] | None
    uncalled: list[UncalledForm] | None
    overloaded: dict[str, str] | None = None
    stranded: list[StrandedForm] | None = None
    missing: list[str] | None = None
    survey: SurveyForm | None = None
    untracked_pods: list[UntrackedPodForm] | None = None
    unapplied: list[UnappliedForm] | None = None
    refused_definitions: list[str] = []
    redirected: list[str] = []
    runs: dict[str, int]
    waiting_pools: list[str]
    blocked_pools: list[BlockedPoolForm] = []
    clock: str | None
    now: str
    tzdata: str
    frozen: FreezeForm | None
    rollback: RollbackForm | None = None
    rollback_reports: list[RollbackForm] | None = None
    backup: str | None
    timing: dict[str, float]
    unresolved: int
    troubled: list[TroubledForm]
    paused: list[PausedForm] = []
    truncated: list[str] = []
    held_up: list[HeldUpForm]
    uncovered_namespaces: list[str] = []
    untold: list[str]
    rule_endpoints: dict[str, str] = {}
    trouble: str | None
    certificates: dict[str, int]
    unresolved_hosts: list[UnresolvedHostForm] = []
    contradicted: list[ContradictedForm] = []
    past_timeout: list[PastTimeoutForm] = []
    leftover_work: list[LeftoverWorkForm] = []
    task_helpers: list[TaskHelpersForm] = []
    unsuccessful_jobs: list[UnsuccessfulJobsForm] = []
    unlisted_jobs: int = 0
    retrying: list[RetryingForm] = []
    failing_workers: list[FailingWorkerForm] = []
    outstanding: list[OutstandingForm] = []
    outstanding_counts: dict[str, int] = {}
    outstanding_groups: list[OutstandingGroupForm] = []
    errors: dict[str, str] = {}
    late: list[LateGroupForm] = []
    unknown_required: list[UnknownGroupForm] = []
    unpaged_namespaces: list[str] = []
    quotas: list[QuotaForm] = []
    forgotten_ids: list[ForgottenIdsForm] = []
    notifies_conditions: bool | None = None
    checked_at: str | None = None
    conditions: list[ConditionForm] = []
    ca: str | None = None
    consoles: list[ConsoleForm] = []
    in_kubernetes: bool = False


class EmptyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/freeze, /v1/unfreeze, /v1/clock/accept and /v1/clock/rewind: an empty object."""


class Frozen(Decided):
    """Whether the cluster is frozen now.

    Attributes:
        unchanged: it was already in this state.
        open_attempts: unfinished attempts, which continue.
    """

    frozen: bool
    unchanged: bool
    open_attempts: int


class WorkerBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/drain and /v1/undrain: a worker by name."""

    worker: str


class Drained(Decided):
    """Whether the worker is drained.

    Attributes:
        unchanged: the worker was already in the requested state. A `drained` worker gets no new jobs.
        open_attempts: its unfinished attempts.
        unknown: how many of them are Unknown.
    """

    worker: str
    drained: bool
    unchanged: bool
    open_attempts: int
    unknown: int


class BackupBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/backup.

    Attributes:
        voter: the voter that was backed up.
        applied_index: last log entry included in the backup.
    """

    voter: Name
    applied_index: Annotated[int, Meta(ge=1)]


class Rewound(Decided):
    """The result of one step of a rewind.

    Attributes:
        before: the time that schedules followed before this request moved it back.
        now: the time that schedules follow after this request.
        finished: false while more schedules must be moved back; then repeat the request with a new Idempotency-Key.
        notes: the required work that will not run at some future times, in sentences.
    """

    before: str
    now: str
    finished: bool
    notes: list[str] | UnsetType = UNSET


class RefusalBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body and result of POST /v1/apply/refusal.

    Attributes:
        source: the file or modules whose definitions were refused; null once they are accepted.
    """

    source: Annotated[str, Meta(min_length=1, max_length=MAX_SOURCE_CHARS)] | None = None


class ReplaceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/voters/replace.

    Attributes:
        disk_id: the new disk ID printed by `voter prepare`; defaults to the disk connected to the owner.
    """

    voter: Annotated[str, Meta(min_length=1, max_length=64)]
    disk_id: Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")] | None = None


class Replaced(Struct):
    """The voter's new disk identity.

    Attributes:
        entry: log index of the replacement.
    """

    voter: str
    disk_id: str
    entry: int


FREEZE: Final = Mutation("/v1/freeze", EmptyBody, Frozen)
UNFREEZE: Final = Mutation("/v1/unfreeze", EmptyBody, Frozen)
DRAIN: Final = Mutation("/v1/drain", WorkerBody, Drained, Subject.WORKER)
UNDRAIN: Final = Mutation("/v1/undrain", WorkerBody, Drained, Subject.WORKER)
ACCEPT_CLOCK: Final = Mutation("/v1/clock/accept", EmptyBody, Decided)
REWIND_CLOCK: Final = Mutation("/v1/clock/rewind", EmptyBody, Rewound)
RECORD_BACKUP: Final = Mutation("/v1/backup", BackupBody, Decided)
REPORT_REFUSAL: Final = Mutation("/v1/apply/refusal", RefusalBody, RefusalBody)
REPLACE_VOTER: Final = Mutation("/v1/voters/replace", ReplaceBody, Replaced, Subject.VOTER)
