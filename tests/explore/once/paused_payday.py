"""A model of one payday under `shift`, through pauses, edits and a restore. README.md has the scope."""

from collections import deque
from typing import NamedTuple

SCHEDULED, END = 2, 3
SHIFTED_TIMES = (1, 2, 3)
"""The time to which each definition moves the payday. Commands happen between these ticks."""


class Rules(NamedTuple):
    """Each rule that the search can switch off, to show what it prevents."""

    pause_must_cover_scheduled_time: bool = True
    pause_must_cover_first_shifted_time: bool = True
    pause_must_cover_last_shifted_time: bool = True
    coming_payday_stays_undecided: bool = True
    dependant_inherits_skip: bool = True
    recorded_payday_stays: bool = True
    lost_history_outlives_edits: bool = True


class Cluster(NamedTuple):
    """The replicated state.

    Attributes:
        pause: when it began, and the shifted time then.
        payment: None until the payday is decided. Then `excused`, `skipped`, `restored` or the state of its run.
        report: of the dependant: None, `outstanding` or `done`.
        is_lost: a definition has placed the payday in history that a restore lost.
    """

    shifted: int
    pause: tuple[int, int] | None = None
    payment: str | None = None
    report: str | None = None
    restored_at: int = 0
    is_lost: bool = False


class World(NamedTuple):
    """The cluster, and what the operator and the bank remember through a restore.

    Attributes:
        is_covered: a pause has covered every time at which the operator could expect the payment.
    """

    cluster: Cluster
    now: int = 0
    backup: Cluster | None = None
    payments: int = 0
    is_covered: bool = False


def _skip(rules, cluster, reason):
    return cluster._replace(payment=reason, report="outstanding" if rules.dependant_inherits_skip else None)


def plan(rules, cluster, now):
    """Decide the payday of an enabled schedule, if it is due. It catches up for one tick."""
    if cluster.pause is not None or cluster.payment is not None:
        return cluster
    if cluster.is_lost:
        return _skip(rules, cluster, "restored")
    if cluster.shifted > now:
        return cluster
    return cluster._replace(payment="pending") if cluster.shifted == now else _skip(rules, cluster, "skipped")


def edit(rules, cluster, shifted):
    was_lost = cluster.is_lost and rules.lost_history_outlives_edits
    cluster = cluster._replace(shifted=shifted, is_lost=was_lost or shifted <= cluster.restored_at)
    return cluster if rules.recorded_payday_stays else cluster._replace(payment=None)


def resume(rules, cluster, now):
    """End a pause without a catch-up."""
    paused_at, first_shifted = cluster.pause
    cluster = cluster._replace(pause=None)
    if cluster.payment is not None:
        return cluster
    if cluster.shifted > now:
        is_dropped = first_shifted <= now and not rules.coming_payday_stays_undecided
        return cluster._replace(payment="excused") if is_dropped else cluster
    times = [SCHEDULED] * rules.pause_must_cover_scheduled_time
    times += [first_shifted] * rules.pause_must_cover_first_shifted_time
    times += [cluster.shifted] * rules.pause_must_cover_last_shifted_time
    if all(paused_at < each <= now for each in times):
        return cluster._replace(payment="excused")
    return _skip(rules, cluster, "restored" if cluster.is_lost else "skipped")


def commands(rules, world):
    """Yield what the operator can do, as a label and a world."""
    cluster, now = world.cluster, world.now
    for shifted in SHIFTED_TIMES:
        # The backup is discarded, because a restore knows nothing of the definitions in the history that it loses.
        yield f"shift to {shifted}", world._replace(cluster=edit(rules, cluster, shifted), backup=None)
    if cluster.pause is None:
        yield "disable", world._replace(cluster=cluster._replace(pause=(now, cluster.shifted)))
    else:
        paused_at, first_shifted = cluster.pause
        expected = (SCHEDULED, first_shifted, cluster.shifted)
        is_covered = world.is_covered or (paused_at < min(expected) and max(expected) <= now)
        yield "enable", world._replace(cluster=resume(rules, cluster, now), is_covered=is_covered)
        yield "enable --catch-up", world._replace(cluster=cluster._replace(pause=None))
    if cluster.payment in {"skipped", "excused"} and not cluster.is_lost:
        yield "backfill", world._replace(cluster=cluster._replace(payment="pending"))
    yield "back up", world._replace(backup=cluster)
    if world.backup is not None:
        yield "restore", world._replace(cluster=_restored(rules, world.backup, now))


def _restored(rules, backup, now):
    cluster = backup._replace(restored_at=now, is_lost=backup.is_lost or backup.shifted <= now)
    if cluster.payment in {"pending", "running", "skipped"}:  # each may have been paid since the backup
        return _skip(rules, cluster._replace(is_lost=True), "restored")
    return cluster._replace(is_lost=cluster.is_lost or cluster.payment is not None)


def events(world):
    """Yield what happens without the operator. A pause does not stop an unfinished run."""
    cluster = world.cluster
    if world.now < END:
        yield "time passes", world._replace(now=world.now + 1)
    if cluster.payment == "pending":
        yield "launch", world._replace(cluster=cluster._replace(payment="running"), payments=world.payments + 1)
    if cluster.payment == "running":
        yield "success", world._replace(cluster=cluster._replace(payment="succeeded", report="done"))
        yield "failure", world._replace(cluster=cluster._replace(payment="failed", report="outstanding"))


def violation_of(world):
    cluster = world.cluster
    if world.payments > 1:
        return "the payday is paid twice"
    if world.now < END or cluster.pause or world.is_covered or cluster.payment in {"pending", "running"}:
        return None
    if cluster.payment in {None, "excused"}:
        return "the payday is lost"
    return "its report is lost" if cluster.report is None else None


def search(rules):
    """Try every history, and return the number of states, the first violation and the history that leads to it."""
    histories = {World(Cluster(each)): (f"start with {each}",) for each in SHIFTED_TIMES}
    queue = deque(histories)
    while queue:
        world = queue.popleft()
        for label, stepped in (*events(world), *commands(rules, world)):
            after = stepped._replace(cluster=plan(rules, stepped.cluster, stepped.now))
            if after in histories:
                continue
            histories[after] = (*histories[world], label)
            if violation := violation_of(after):
                return len(histories), violation, histories[after]
            queue.append(after)
    return len(histories), None, ()
