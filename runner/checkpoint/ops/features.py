"""The changes to the state machine's behavior, each with the cluster version that introduced it.

A command is applied by the rules of the version that it carries, so a released entry keeps its version for as long as any
code checks it. `versions.py` maps each new operation and field to its feature. Only the state machine may check a
feature of `LOWEST_RUNNING_VERSION` or below. See cluster/DESIGN.md, Versions.
"""

# ruff: noqa: PIE796 -- `__new__` gives each member a distinct value

from enum import Enum
from typing import Self


class Feature(Enum):
    """A versioned behavior. Each member is assigned the first cluster version that has it."""

    since: int

    def __new__(cls, since: int) -> Self:
        """Give each member its own value, so that features of one version do not become aliases."""
        member = object.__new__(cls)
        member._value_, member.since = len(cls.__members__), since
        return member

    def is_in(self, version: int) -> bool:
        """Return whether a cluster version has this behavior."""
        return version >= self.since

    STORED_FACTS = 2
    """Events, evidence and refusals are stored as codes and fields, and the owner renders notifications."""
    COMPACT_EVENTS = 2
    """Routine audit events are stored without their text columns."""
    ENDPOINT_ALERTS = 2
    """A failing or recovered endpoint raises an event."""
    NOTIFICATIONS_EXPIRE = 2
    """Notification runs are pruned."""
    STRICT_CANCEL = 2
    """A cancelled run with an attested attempt, also from before a rerun, is Quiesced instead of Cancelled."""
    REMOTE_RETRY_AFTER = 2
    """`Retry-After` delays the retry of a remote job, as it does for a webhook."""
    COVERAGE = 2
    """A schedule records which occurrences were planned and when it was paused, and a backfill obeys that record."""
    EDIT_KEEPS_PLANNING = 2
    """An edit that leaves the calendar alone keeps the watermark and the interval's anchor."""
    ONE_SHOT_RUNS_ONCE = 2
    """Applying an `at` time that already ran needs `force`, also after the schedule was deleted."""
    BULK_SKIPS = 2
    """Consecutive overlap skips are stored as one range."""
    RERUN_SKIPPED = 2
    """A Skipped run can be rerun."""
    RERUN_CHECKS_RESTORE = 2
    """Rerunning a run from before a restore needs `force`."""
    RESTORE_COUNTS_RUNS = 2
    """Runs that a restore may have lost count toward `max_runs`, also of disabled and downstream schedules."""
    PRUNE_STOPS_AT_WATERMARK = 2
    """Pruning never passes the watermark of a disabled schedule."""
    ATTESTATION_LISTS_SKIPS = 2
    """An attestation's result lists the occurrences that were skipped while the run was open."""
    REDELIVERY_CHECKS_ENDPOINT = 2
    """The state machine, instead of the API, refuses a redelivery to a disabled endpoint."""
    EXACT_EDITS = 3
    """An edit between target arguments that are equal in Python, such as `1`, `1.0` and `true`, is stored."""
    STALE_SUBMISSIONS = 3
    """A retried submission whose result is lost is not answered with a job that an earlier try may not have met."""
    MAYBE_DELIVERED = 3
    """The result of submitting or cancelling a webhook job reports that it may have been delivered."""
    DELIVERY_FAULTS = 3
    """An unsent or rejected webhook does not open the circuit breaker, and Discord's 404 disables an endpoint."""
    JOBS_RECOVER = 3
    """A one-off job that succeeds after a notified problem raises `recovered`."""
    STOP_RESULTS = 3
    """A cancelled attempt keeps the result that its work reported, and an interrupted one is Quiesced."""
    EXEMPT_NOTIFICATIONS = 3
    """A notification neither waits for a slot of its pool nor takes one."""
    CONCURRENT_JOB_RERUNS = 3
    """A rerun of a one-off job waits with the other jobs, instead of in an overlap queue of its own."""
    HELD_RUNS = 3
    """A pause can hold a schedule's runs, and its result counts the Pending ones."""
    BOUNDED_ATTEMPTS = 3
    """A run keeps only the first and the latest of its attempts that did not start."""
    DEADLINE_AT_PERMIT = 3
    """A one-off task that was claimed in time gets no permit once its deadline has passed."""
    HOSTS = 4
    """An attempt records the host on which its work runs, and one attestation covers a host."""
    LOCAL_INCARNATIONS = 4
    """An incarnation's attestation does not cover its pods and remote jobs."""
    UNLIMITED_DEFAULT_POOL = 4
    """A new cluster's default pool has no limit."""
    CLOCK_REWIND = 4
    """Cluster time can be moved back. Its jumps are recorded, as is the time from which a job's delay counts."""
    JOB_QUOTAS = 4
    """A submission carries its namespace's quota."""
    DEADLINE_AFTER_REFUSAL = 4
    """A one-off job's start deadline still applies after an attempt that its worker refused."""
    EVERY_DEADLINE_AT_PERMIT = 4
    """No run that was claimed in time gets a permit once its deadline or catch-up window has passed."""
    REPORTED_RESULTS = 5
    """An attempt keeps what its work reported, whatever stopped it, and rerunning a reported success needs `succeeded`."""
    CREATION_REVISIONS = 5
    """A run records the revision that created it."""
    RERUN_RECHECKS = 5
    """A rerun records its overrides, and is withdrawn if evidence that would have refused it arrives before its permit."""
    RESTORED_EVIDENCE = 5
    """Every worker's report counts for a restored run, also one on an attempt that the backup lacks."""
    BACKFILL_EVIDENCE = 5
    """A forced backfill omits work that a worker lists as running, or whose success was reported after a restore."""
    DUE_AFTER_REWIND = 5
    """Reruns, retries, dependants and immediate jobs stay due after a rewind, and revisions show what predates a restore."""
    VALUE_CHANGES = 5
    """The audit event of an edit records the old and new values."""
    DEPLOYMENTS = 5
    """Definitions record their source and set, an apply can rename and prune, and a pruned schedule keeps its pause."""
    POSTPONED_ATTEMPTS = 5
    """An attempt that raised `RetryLater` does not lengthen the backoff of later failures."""
    PROVED_STOPS_FAIL = 5
    """A run that is proved stopped before it becomes Unknown raises the event `failed`."""
    ENDED_EDITS = 5
    """An edit that only removes past times from `at` is accepted."""
    ADOPTED_CANCELLATIONS = 5
    """Adopted work that fails after a cancellation is Cancelled, whichever of its workers reports first."""
    QUEUED_RERUNS = 6
    """A schedule's reruns queue as backfills do, and can take its current definition."""
    DEPENDANTS_FOLLOW = 6
    """A dependant follows every success while it is enabled, and a forced backfill can follow a reported success."""
    RESTORED_WEBHOOK_KEYS = 6
    """After a restore, backfilling a webhook needs `force` if its idempotency key may have changed."""
    QUEUED_EVENTS = 6
    """Events wait until a notification lists them, repeats fold into a count, and an alert's ending repeats its names."""
    CHECKED_DEPLOYMENTS = 6
    """Only an explicit rename is rolled back, an apply can be strict, and a run that a retiming left out is recorded."""
    HIDDEN_LOGINS = 6
    """The audit event of an edit omits arguments such as `-u NAME:PASSWORD`."""
    RESTORED_LIVENESS = 6
    """Each job's latest report counts for a restored attempt, also if it is a repeat or the attempt is Cancelling."""
    LASTING_EARLY_SPANS = 6
    """A clock rewind keeps the record of occurrences that ran early before an earlier rewind."""
    UNCERTAIN_HOLDERS = 7
    """The overlap policy applies behind an Unknown or Cancelling rerun, and triggers and attestations report queued runs."""
    REPAIRED_RULES = 7
    """When a notification rule gets another target or pool, its waiting notifications and open alerts follow."""
    RESOLUTIONS = 7
    """A person can resolve work as done or not needed."""
    RECORDED_DEPENDANTS = 7
    """A dependant records what a pause leaves out, queues after a catch-up, and repeats no replaced schedule's work."""
    LASTING_FAILURES = 7
    """A rerun, backfill or catch-up of another occurrence does not clear a schedule's failure."""
    REQUIRED_WORK = 7
    """A schedule or job can be required, which keeps its unsuccessful occurrences outstanding."""
    STORED_REFUSALS = 7
    """The refusal of an unknown name or a future range is stored under its key, as is the start of a long change."""
    ORDERED_JOB_WRITES = 7
    """A job's target is stored under its time-ordered ID, and the results of a batch in the order of the jobs' names."""
    SHARED_TARGETS = 8
    """Another namespace's enabled schedule is no predecessor of a dependant, and required work that is held back is recorded."""
    LATE_WORK = 8
    """Required work has `required_within`, and pages when it is late, Unknown or paused. No warning stands in for it."""
    UNSPLIT_RANGES = 8
    """A dependant follows a backfill into skipped times from before a retiming, and records none of them twice."""
    UNSTARTED_RUNS_FOLLOW = 8
    """A run that fits no worker also takes its schedule's edited definition after a permit that started nothing."""
    CHAINED_FAILURES = 9
    """A failure is recorded for all required work down a chain that a success would start, however new that work is."""
    BACKUP_TIMES = 9
    """The audit event of a restore has the time of its backup."""
    MARKS = 9
    """An offered rerun, redelivery or backfill has a mark, and is refused if its work has changed since."""
    CONFIRMED_EXITS = 9
    """The exit of its main process also finishes an idempotent command, and idempotent work that is Cancelling."""
    DECLARED_RETRIES = 9
    """Under `idempotent = false`, a request for a retry or a list of failures from before that declaration does not count."""
    RESTORED_RECHECKS = 9
    """A bulk rerun of restored, idempotent work is withdrawn if the work turns out to be under `false` before its permit."""
    RETRYING_WORK = 9
    """Work that is being retried after an error appears in `status`, and a task whose retries keep failing pages."""
    IDEMPOTENCE_RECHECKS = 10
    """Any bulk or marked rerun of launched, idempotent work is withdrawn if the work is under `false` at its permit."""
    WAITING_RESOLUTIONS = 10
    """An occurrence that waits for an unfinished upstream run can be resolved, and then never starts."""
    RESULT_CALLERS = 10
    """The stored result of an operation key names its credential, and any other must pass the access checks to get it."""
    LOCAL_TIMES = 10
    """A job can read its local time: a run's first claim stores its UTC offset, and a schedule keeps its former zones."""
    CONFIRMED_OUTCOMES = 10
    """A run that ends as Cancelled or Skipped no longer counts as an unknown outcome of its schedule."""
    FOUND_JOBS = 11
    """Submitting an unfinished or outstanding job again stores nothing, and does not count toward the rate limit."""
    ONCE = 11
    """A schedule can declare `once`, so that at most one run launches for each day, week, month, quarter or year."""
    GRADUAL_DISCARDS = 11
    """When a notification rule's long queue of events is discarded, its rows are deleted over several commands."""
    WORK_WITHOUT_LIMITS = 11
    """A change of a target's limits hides neither a rename nor a copy, and an apply's result may have `more_runs`."""
    SHIFT = 11
    """A schedule can declare `shift`, which moves its occurrences to business days."""
    REPLACED_UPSTREAMS = 11
    """When a pruning replaces a dependant's upstream and leaves a period out, the backfill of that period starts it."""
    MANUAL_RUN_MARKS = 11
    """The marked rerun of a manual run is refused if an occurrence that may be the same work has succeeded since."""
    UNRETRIED_LEFTOVERS = 12
    """An attempt that was interrupted because its background processes were killed is not retried, even if idempotent."""
    NOT_IDEMPOTENT_BY_DEFAULT = 12
    """Work that does not declare `idempotent` is interrupted when it is cut off, and a retiming does not repeat it."""
    NAMED_PERIODS = 12
    """Under `once`, a trigger or a resolution can name its period, which may be the next one."""
    SETTLED_FAILURES = 12
    """Under `once`, a success with the current definition resolves its period's earlier failures as done.

    A skip that waits for a failed holder is settled by that run's success, also with a corrected definition.
    A restore skips a waiting run if another has launched for its period, because no later success would settle it.
    """
    ONCE_ACROSS_EDITS = 12
    """Under `once`, edits and restores neither hide an occurrence or its dependants, nor free a period that may be paid."""
    AWAITED_UPSTREAMS = 12
    """Retention does not pass a time for which a dependant's upstream is unfinished or has yet to be planned."""
    SETTLED_REPEATS = 12
    """A period that an edit repeats or leaves out is outstanding, unless another occurrence accounts for it."""
    USED_JOB_IDS = 12
    """The ID of a removed job that launched is remembered for 400 days, and submitting it again is refused."""
    STRICT_FAILURE = 12
    """A run whose retry or rerun is called off is Quiesced instead of Failed if an earlier attempt was attested."""
    RELEASED_RESOLUTIONS = 12
    """Resolving an occurrence that waits for a released run records it for the dependants that were added since."""
    FORMER_TRIGGERS = 12
    """A schedule's zone history keeps each former trigger while it has room, instead of only the last of each zone."""

    EARLY_RESULTS = 13
    """Unless it is idempotent, a task that has returned has the result `succeeded` while its other work still runs."""
    PIPEFAIL = 13
    """A command can run its shell line with `pipefail`."""
    COUNTED_SKIPS = 13
    """A skip counts toward `max_runs` while it is outstanding, backfilled or resolved as done."""
    UNSENT_DELIVERIES = 13
    """The result of submitting or cancelling a webhook job does not count `no_connection` as a possible delivery."""
    ORDERED_ARGUMENTS = 13
    """The dictionaries in a task's arguments keep their order, and an edit of only that order is stored."""
    COMPACT_SPECS = 13
    """A schedule's row omits the settings that have their defaults."""
    OPEN_PAUSES = 13
    """A schedule stores when a person paused it without an end, and a `disable` reports the end that it replaced."""
    REQUIRED_BY_TASK = 13
    """A schedule that does not set `required` is required while workers report that its task declares so."""
    TASK_POOLS = 13
    """A Pending run of the default pool moves to the pool that workers report for its task."""
    STORED_TASK_SETTINGS = 13
    """The settings that workers report of their tasks are stored, so that they outlast the owner."""
    EXCUSED_POSTPONEMENTS = 13
    """In a job that does not set `attempts`, `RetryLater` uses none for a day."""
    SHIFTED_TRIGGERS = 13
    """The manual run of a named period stores the time to which `shift` moves its occurrence."""
    LATE_STARTS = 13
    """Required work without a written catch-up window can start over an hour late, and its next occurrence then waits."""
    CANCELLED_JOB_IDS = 13
    """Submitting the ID of a cancelled job is refused if that job never launched and is not resolved."""
    CUTOVERS = 13
    """A change of times keeps the former ones until its cutover, and is refused if another edit has outdated that."""
    REPEATED_REWINDS = 13
    """A clock rewind leaves the records of an earlier one's spans alone, and begins none at them, an omission or a lost time."""
    REPLACED_IN_FORMER_ZONE = 13
    """An occurrence whose period was done ahead gets its skip even if a new zone gives its time another date."""
    GROUPS = 13
    """Work can name a group, a pool can have a rate and limits per group, and the permits under a rate are stored."""
    DAILY_PAGES = 13
    """The time of a page that may be sent only once a day is stored, so that it outlasts its alert and the owner."""
    STORED_RESULTS = 13
    """A one-off job stores its task's return value, within the quota that applied to its submission."""
