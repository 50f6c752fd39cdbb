"""A model of `trigger --period` and `resolve --period`, with a dependant, unfinished runs, retention and a restore."""

from collections import deque
from typing import NamedTuple

DAYS = 2
UNFINISHED = ("pending", "running")


class Rules(NamedTuple):
    """Each rule that the search can switch off, to show what it prevents."""

    run_holds_named_day: bool = True
    resolution_holds: bool = True
    refused_while_unfinished: bool = True
    resolves_every_failure: bool = True
    undo_keeps_launches: bool = True
    undo_records_pruned_skip: bool = True
    settled_skip_offers_report: bool = True
    lost_occurrence_possibly_held: bool = True
    lost_payments_are_recorded: bool = True


class Run(NamedTuple):
    """A run of the payment.

    Attributes:
        day: the date that its job receives.
        holds: the day that its permit takes.
    """

    day: int
    holds: int
    is_scheduled: bool
    state: str = "pending"
    has_launched: bool = False
    is_resolved_done: bool = False


class Cluster(NamedTuple):
    """What a backup contains.

    Attributes:
        planned: how many days have had their occurrence.
        resolved: each resolved day, with its outcome.
        offers: the days whose report a backfill runs.
    """

    is_required: bool
    planned: int = 0
    runs: tuple[Run, ...] = ()
    resolved: frozenset[tuple[int, str]] = frozenset()
    possibly_held: frozenset[int] = frozenset()
    offers: frozenset[int] = frozenset()
    reports: frozenset[int] = frozenset()

    def with_run(self, index, **changes):
        return self._replace(runs=(*self.runs[:index], self.runs[index]._replace(**changes), *self.runs[index + 1 :]))

    def outcome_of(self, day):
        return dict(self.resolved).get(day)


class Bank(NamedTuple):
    """What really happened, which no restore takes back.

    Attributes:
        paid: a day for each payment, with its payer: `schedule`, `command` or `transfer`.
    """

    paid: tuple[tuple[int, str], ...] = ()
    reports: tuple[int, ...] = ()
    was_restored: bool = False

    def pay(self, day, payer):
        return self._replace(paid=tuple(sorted((*self.paid, (day, payer)))))

    def payers(self, day):
        return [payer for each, payer in self.paid if each == day]


class World(NamedTuple):
    """`now` counts two steps for each day: before its occurrence, and after it."""

    cluster: Cluster
    bank: Bank = Bank()
    now: int = 0
    backup: Cluster | None = None


def is_blocked(rules, cluster, day):
    is_resolved = rules.resolution_holds and cluster.outcome_of(day) is not None
    return (
        is_resolved
        or day in cluster.possibly_held
        or any(run.has_launched and run.holds == day for run in cluster.runs)
    )


def is_done(cluster, day):
    return cluster.outcome_of(day) == "done" or any(run.day == day and run.state == "succeeded" for run in cluster.runs)


def offer_reports(rules, cluster):
    """Offer the report of each occurrence that did not start it, once its day is done. This follows every step."""
    states = {"failed", "skipped"} if rules.settled_skip_offers_report else {"failed"}
    days = {run.day for run in cluster.runs if run.is_scheduled and run.state in states and is_done(cluster, run.day)}
    kept = {day for day in cluster.offers if is_done(cluster, day)}
    return cluster._replace(offers=frozenset((days | kept) - cluster.reports))


def resolve(rules, cluster, day, outcome):
    """Return None if it is refused."""
    if rules.refused_while_unfinished and any(run.day == day and run.state in UNFINISHED for run in cluster.runs):
        return None
    for index, run in enumerate(cluster.runs):
        # A failure of work that is not required is not outstanding, but can be rerun all the same.
        if run.day == day and run.state == "failed" and (cluster.is_required or rules.resolves_every_failure):
            cluster = cluster.with_run(index, is_resolved_done=outcome == "done")
    return cluster._replace(resolved=frozenset((dict(cluster.resolved) | {day: outcome}).items()))


def undo(rules, cluster, day):
    cluster = cluster._replace(resolved=frozenset(each for each in cluster.resolved if each[0] != day))
    for index, run in enumerate(cluster.runs):
        if run.day == day:
            cluster = cluster.with_run(
                index, is_resolved_done=False, has_launched=run.has_launched and rules.undo_keeps_launches
            )
    has_record = any(run.day == day and (run.is_scheduled or run.has_launched) for run in cluster.runs)
    if day < cluster.planned and not has_record and rules.undo_records_pruned_skip:
        return cluster._replace(runs=(*cluster.runs, Run(day, day, is_scheduled=True, state="skipped")))
    return cluster


def restore(rules, world):
    """Restore the backup, and follow the runbook before the unfreeze."""
    cluster = world.backup
    for index, run in enumerate(cluster.runs):
        if run.state in UNFINISHED:  # it is Unknown until its attestation, and may have launched
            cluster = cluster.with_run(index, state="failed", has_launched=True)
    lost = range(cluster.planned, world.cluster.planned)
    skips = tuple(Run(day, day, is_scheduled=True, state="skipped") for day in lost)
    cluster = cluster._replace(planned=world.cluster.planned, runs=cluster.runs + skips)
    if rules.lost_occurrence_possibly_held:
        cluster = cluster._replace(possibly_held=frozenset(lost))
    for day, payer in world.bank.paid:
        is_in_doubt = any(run.day == day and run.state == "failed" for run in cluster.runs)
        is_lost = payer != "schedule" and not is_done(cluster, day)
        if is_in_doubt or (is_lost and rules.lost_payments_are_recorded):
            cluster = resolve(rules, cluster, day, "done")
    return World(cluster, world.bank._replace(was_restored=True), world.now)


def events(rules, world):
    """Yield what can happen without the operator, as a label and a world."""
    cluster, bank, day = world.cluster, world.bank, world.now // 2
    if world.now % 2 == 0:
        run = Run(day, day, is_scheduled=True, state="skipped" if is_blocked(rules, cluster, day) else "pending")
        planned = cluster._replace(planned=day + 1, runs=(*cluster.runs, run))
        yield f"day {day} is due", world._replace(cluster=planned, now=world.now + 1)
    elif day + 1 < DAYS:
        yield "midnight", world._replace(now=world.now + 1)
    for index, run in enumerate(cluster.runs):
        if run.state == "pending" and not run.has_launched and is_blocked(rules, cluster, run.holds):
            yield f"permit {index} is denied", world._replace(cluster=cluster.with_run(index, state="skipped"))
        elif run.state == "pending":
            yield f"launch {index}", world._replace(cluster=cluster.with_run(index, state="running", has_launched=True))
        elif run.state == "running":
            yield f"{index} fails", world._replace(cluster=cluster.with_run(index, state="failed"))
            paid = bank.pay(run.day, "schedule" if run.is_scheduled else "command")
            after = world._replace(cluster=cluster.with_run(index, state="succeeded"), bank=paid)
            yield f"{index} succeeds", run_report(after, run.day) if run.is_scheduled else after


def run_report(world, day):
    cluster = world.cluster._replace(reports=world.cluster.reports | {day})
    return world._replace(cluster=cluster, bank=world.bank._replace(reports=tuple(sorted((*world.bank.reports, day)))))


def commands(rules, world):
    """Yield what the operator, or retention, can do."""
    cluster, bank, today = world.cluster, world.bank, world.now // 2
    for day in range(today, min(today + 2, DAYS)):
        run = Run(day, day if rules.run_holds_named_day else today, is_scheduled=False)
        if not is_blocked(rules, cluster, run.holds):
            yield f"trigger {day}", world._replace(cluster=cluster._replace(runs=(*cluster.runs, run)))
    for day in range(DAYS):
        yield from resolutions(rules, world, day)
    for index, run in enumerate(cluster.runs):
        if run.state in {"failed", "skipped"} and not run.is_resolved_done:
            yield f"rerun {index}", world._replace(cluster=cluster.with_run(index, state="pending"))
    for day in cluster.offers:
        yield f"backfill the report of {day}", run_report(world, day)
    kept = tuple(run for run in cluster.runs if run.state != "skipped" or cluster.outcome_of(run.day) is None)
    yield "retention", world._replace(cluster=cluster._replace(runs=kept))
    if world.backup is None and not bank.was_restored:
        yield "back up", world._replace(backup=cluster)
    elif world.backup is not None and all(run.state != "running" for run in cluster.runs):
        yield "restore", restore(rules, world)


def resolutions(rules, world, day):
    """The operator tells the truth: an unpaid day is resolved as done after a transfer, and undone if that bounces."""
    cluster, bank = world.cluster, world.bank
    if cluster.outcome_of(day) is None:
        if after := resolve(rules, cluster, day, "done"):
            paid = bank if bank.payers(day) else bank.pay(day, "transfer")
            yield f"resolve {day} as done", world._replace(cluster=after, bank=paid)
        if after := resolve(rules, cluster, day, "not needed"):
            yield f"resolve {day} as not needed", world._replace(cluster=after)
    elif world.backup is None and not bank.was_restored and day not in bank.reports:
        unpaid = bank._replace(paid=tuple(each for each in bank.paid if each != (day, "transfer")))
        yield f"undo {day}", world._replace(cluster=undo(rules, cluster, day), bank=unpaid)


def find_violation(world):
    cluster, bank = world.cluster, world.bank
    for day in range(DAYS):
        if len(bank.payers(day)) > 1:
            return f"day {day} is paid twice"
        if day >= cluster.planned:
            continue
        is_listed = any(run.day == day and run.state != "succeeded" for run in cluster.runs)
        if not bank.payers(day) and not is_listed and cluster.outcome_of(day) is None:
            return f"day {day} is lost"
        if bank.was_restored:
            continue  # a report has no `once`, and the restore may have lost its run
        if bank.reports.count(day) > 1:
            return f"the report of day {day} is paid twice"
        is_waiting = any(run.day == day and run.state in UNFINISHED for run in cluster.runs)
        has_occurrence = any(run.day == day and run.is_scheduled for run in cluster.runs)
        if is_done(cluster, day) and has_occurrence and not is_waiting and day not in {*cluster.offers, *bank.reports}:
            return f"the report of day {day} is lost"
    return None


def search(rules, max_commands):
    """Try every history with at most this many commands. Return the number of states, and any violation's history."""
    fewest_commands = {World(Cluster(is_required)): 0 for is_required in (True, False)}
    queue = deque((world, 0, ()) for world in fewest_commands)
    while queue:
        world, used, history = queue.popleft()
        steps = [(*each, used) for each in events(rules, world)]
        steps += [(*each, used + 1) for each in commands(rules, world) if used < max_commands]
        for label, stepped, count in steps:
            after = stepped._replace(cluster=offer_reports(rules, stepped.cluster))
            if violation := find_violation(after):
                return len(fewest_commands), (*history, label, violation)
            if count < fewest_commands.get(after, count + 1):
                fewest_commands[after] = count
                queue.append((after, count, (*history, label)))
    return len(fewest_commands), ()
