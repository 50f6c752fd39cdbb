"""The structured content of audit events and attempt reports.

Voters store these too, so never rename a code or a field, and set a new field only under a new cluster version.
"""

from msgspec import Struct

from fencepost.models.params import ParamValue


class ValueChange(Struct, frozen=True, omit_defaults=True, gc=False):
    """A setting's old and new value as JSON text. `…` marks a cut in a long value or, as the key, further settings.

    Attributes:
        old: the setting's value before the change, as JSON text; absent if the setting was added.
        new: its value after the change; absent if it was removed.
        hidden: both values are omitted, because they may be secret or the caller may not read them.
    """

    key: str
    old: str | None = None
    new: str | None = None
    hidden: bool = False

    def __str__(self) -> str:
        return f"{self.key} changed" if self.hidden else f"{self.key}: {self.old or 'unset'} -> {self.new or 'unset'}"


class Fact(Struct, frozen=True, omit_defaults=True):
    """A stable code with the fields that apply to it. Clients must tolerate unknown codes.

    Attributes:
        reason: a reason code that refines `code`.
        name: of the schedule, endpoint, credential, pool or voter.
        keys: the keys of a definition that changed.
        changes: the values that changed, if they were recorded.
        limits: the new limit of each pool.
        run_id: the run that caused or blocked the change.
        key: idempotency key of a manual trigger, or of the apply that pruned a definition.
        token: fencing token.
        index: Raft log index.
        consumed: the worker had used its permission to launch the attempt.
        same_ledger: present if another worker process reported; whether it has the ledger file that records the attempt.
        polled: the worker had polled the current owner.
        poll: sequence number of its last poll.
        phase: the attempt's progress according to that poll; absent if the poll did not list it.
        request: the listener, or the method and route, of rejected requests.
        despite: the stated reason for overriding a report that the job is alive.
        message: untrusted text from a worker, job or endpoint.
        at: when a report was recorded.
        text: a report as a sentence, without `message`; its wording may change.
        params: the parameters of a manual run, including defaults.
        in_flight: the task gave up without a result, but work that it had started may have completed.
        renamed_from: the schedule's previous name.
        alive: the worker last saw the job of a restored run running.
        timeout_ms: the timeout that a rerun set.
        stop_cause: what cut the work short: `timeout`, `shutdown`, `kill`, `hook` or `background`.
        backup_at: when the backup of a restore was taken.
        never_launched: the worker's ledger shows that the attempt never started.
        period: the period of `once` that a resolution names.
    """

    code: str
    reason: str | None = None
    namespace: str | None = None
    name: str | None = None
    keys: tuple[str, ...] | None = None
    limits: dict[str, int] | None = None
    role: str | None = None
    pools: tuple[str, ...] | None = None
    namespaces: tuple[str, ...] | None = None
    targets: tuple[str, ...] | None = None
    rate_limit: int | None = None
    invited_by: str | None = None
    host: str | None = None
    run_id: str | None = None
    attempt: int | None = None
    key: str | None = None
    scheduled_for: str | None = None
    until: str | None = None
    count: int | None = None
    voter: str | None = None
    disk_id: str | None = None
    epoch: int | None = None
    generation: int | None = None
    index: int | None = None
    token: int | None = None
    worker: str | None = None
    incarnation: str | None = None
    execution_id: str | None = None
    exit_code: int | None = None
    http_status: int | None = None
    ended_at: str | None = None
    consumed: bool | None = None
    same_ledger: bool | None = None
    polled: bool | None = None
    poll: int | None = None
    phase: str | None = None
    request: str | None = None
    address: str | None = None
    attester: str | None = None
    statement: str | None = None
    evidence: str | None = None
    despite: str | None = None
    message: str | None = None
    at: str | None = None
    text: str | None = None
    params: dict[str, ParamValue] | None = None
    in_flight: bool | None = None
    renamed_from: str | None = None
    alive: bool | None = None
    timeout_ms: int | None = None
    changes: tuple[ValueChange, ...] | None = None
    backup_at: str | None = None
    never_launched: bool | None = None
    period: str | None = None
    stop_cause: str | None = None
