"""Limits of one exhaustive search."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class Bounds:
    """The size and features of one search.

    Attributes:
        runs: the number of occurrences; with `batch`, all become due together.
        attempts: the most attempts of one run to explore.
        allowed: the schedule's `retry.attempts`.
        webhook: each run is a delivery, retried until its deadline.
        on_unknown: the schedule's policy, unless it is a webhook.
        idempotent: the schedule declares `idempotent = true`.
        once: the schedule declares `once` per day, and all its occurrences fall on one day.
        confirms_exits: a later incarnation can confirm the exit of lost work's main process, but finds no result.
        workers: the number of workers, each initially running.
        incarnations: worker incarnations in total, counting the initial ones as one.
        capacity: the pool's limit.
        remote: the engine may lose a request or response, and a restarted worker can reattach to its jobs. Otherwise
            it accepts or refuses immediately, and only the launching incarnation sees the outcome.
        elsewhere: the target is a remote job, which survives its host and can be adopted. Use it with `remote`.
        witnesses: fencing tokens are exact, and workers and owners compare them to detect a rollback.
        slots: of each worker.
        keeps: commands have keepers and each worker has its own cgroup, so that jobs can be handed over, reattached
            and rechecked after being lost.
        expiry: a worker may stop waiting for its permit, or receive it too late.
        timeouts: the owner may fence or lose an attempt at a deadline, and a worker may lose sight of running work.
        ends: the possible outcomes: S (succeeded), F (failed) and R (refused).
        late_messages: a message may arrive after later ones about the same attempt.
        late_polls: a poll may arrive after later messages from the same incarnation.
        overlap: the schedule's overlap policy.
        concurrent: its `max_concurrent`, for the policy `allow`.
        budget: how often each fault or operator action may happen; see `state.BUDGETS`.
    """

    name: str
    runs: int = 1
    attempts: int = 2
    allowed: int = 2
    webhook: bool = False
    on_unknown: str = "hold"
    idempotent: bool = False
    once: bool = False
    confirms_exits: bool = False
    workers: int = 1
    incarnations: int = 2
    capacity: int = 2
    batch: bool = False
    remote: bool = False
    elsewhere: bool = False
    witnesses: bool = False
    slots: int = 1
    keeps: bool = False
    expiry: bool = False
    timeouts: bool = True
    ends: str = "SFR"
    late_messages: bool = True
    late_polls: bool = False
    overlap: str = "skip"
    concurrent: int = 1
    budget: dict[str, int] = field(default_factory=dict)

    @property
    def has_clock(self) -> bool:
        """Whether cluster time follows `clock.py`. Otherwise it stands still, and any deadline may pass at any point."""
        return "rewind" in self.budget
