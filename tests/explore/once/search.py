"""Searches the histories of a careless operator for a day that is paid twice or lost."""

from collections import deque
from itertools import product
from random import Random
from typing import NamedTuple

from tests.explore.once import rules as model
from tests.explore.once.bank import Bank, Launch
from tests.explore.once.rules import EARLY, LATE, MIDNIGHT, STEPS_PER_DAY, Definition, State

IDS = (None, "a", "b")
COMMAND_SHARE = 0.55


class Result(NamedTuple):
    """The number of states, and the first violation with the history that leads to it."""

    states: int
    violation: str | None = None
    history: tuple[str, ...] = ()


def events(rules, state, bank, days):
    """Yield what can happen without the operator, as a label, a state, a bank and any violation."""
    if state.now < days * STEPS_PER_DAY:
        after = model.advance(state)
        yield "time passes", after, _after_time(state, after, _declare(after, bank)), None
    for index, run in enumerate(state.runs):
        launch = Launch(index, run.day)
        if run.state == "pending":
            after = model.permit(rules, state, index)
            if after.runs[index].state != "running":
                yield f"permit {index} is denied", after, bank, None
            else:
                is_repeat = bank.repeats(launch) and not _may_force_range(state, bank, index)
                violation = f"day {run.day} is paid twice" if is_repeat else None
                yield f"launch {index}", after, bank._replace(launches=bank.launches | {launch}), violation
        if run.state == "running":
            noted = bank if run.is_test else _after_payment(state, bank, index)
            yield f"{index} succeeds", model.succeed(rules, state, index), noted, None
            yield f"{index} fails", state.with_run(index, state="failed"), bank, None


def _after_payment(state, bank, index):
    """Note that a day is paid, so that a plain rerun of its earlier failures would pay it again."""
    day, once = state.runs[index].day, None if state.is_deleted else state.definition.once
    launched = (each.run for each in bank.launches if each.day == day and once in bank.ids_of(each.run))
    failures = {each for each in launched if state.runs[each].state in {"failed", "pending"}}
    made_up = {each for each in failures if once in bank.ids_of(index) and not state.runs[each].is_test}
    return bank._replace(paid=bank.paid | {day}, made_up=bank.made_up | made_up)


def _may_force_range(state, bank, index):
    """A forced range accepts the risk of history that is gone, and of no run that is still listed."""
    run = state.runs[index]
    others = (each for each in bank.launches | bank.by_hand if each.day == run.day and each.run != index)
    rivals = (state.runs[each.run] for each in others if bank.ids_of(each.run) & bank.ids_of(index))
    return run.force == "possible" and all(each.is_pruned for each in rivals)


def _declare(state, bank):
    """Note that the schedule's `once` covers each run that it has had so far."""
    if state.definition.once is None:
        return bank
    runs = [index for index, run in enumerate(state.runs) if run.row == state.row]
    return bank._replace(declared=bank.declared | {(index, state.definition.once) for index in runs})


def _after_time(before, after, bank):
    definition = after.definition
    is_declared = definition.once and not after.is_deleted and not after.is_paused
    if not is_declared:
        return bank._replace(owed=bank.owed - {before.today})
    if before.now % STEPS_PER_DAY == MIDNIGHT and after.today >= definition.start_day:
        return bank._replace(owed=bank.owed | {after.today})
    return bank


def edits(rules, state, bank):
    former = state.definition
    changed = [former._replace(time_of_day=at, once=once) for at, once in product((EARLY, LATE), IDS)]
    changed += [former._replace(start_day=day) for day in (0, state.today + 1)]
    for definition in dict.fromkeys(changed):
        if definition == former and not state.is_deleted:
            continue
        after, left_out = model.apply(rules, state, definition)
        noted = _declare(after, bank)._replace(warned=bank.warned | set(left_out[1:]))
        is_another_payment = state.is_deleted and definition.once != former.once
        if definition.once is None or is_another_payment:  # both are outside the guarantee
            noted = noted._replace(owed=noted.owed - {state.today})
        yield f"apply {definition}", after, noted
    if not state.is_deleted:
        yield "delete", state._replace(is_deleted=True), bank
        yield "enable" if state.is_paused else "pause", state._replace(is_paused=not state.is_paused), bank


def commands(rules, state, bank):
    """Yield what the operator, or retention, can do, as a label, a state and a bank."""
    yield from edits(rules, state, bank)
    yield "retention", model.prune(rules, state), bank
    yield "retention and compaction", model.compact(rules, model.prune(rules, state)), bank
    for is_test in (False, True):
        if not state.is_deleted and (after := model.trigger(rules, state, is_test)):
            yield "trigger a test" if is_test else "trigger", after, _declare(after, bank)
        if not state.is_deleted:
            after = model.force_trigger(state, is_test)
            noted = _declare(after, bank)._replace(forced=bank.forced | {len(state.runs)})
            yield "force a test" if is_test else "force a trigger", after, noted
    for time in sorted(state.offers):
        yield f"backfill the report of {time}", model.run_report(state, time), bank
    for index, run in enumerate(state.runs):
        if run.is_pruned:
            continue
        own = {Launch(index, run.day)} if run.time_of_day is not None else set()
        decided = bank._replace(by_hand=bank.by_hand | own)
        if run.state == "pending":
            yield f"cancel {index}", model.decide(rules, state, index, state="cancelled"), decided
        if run.resolution:
            reopened = bank._replace(by_hand=bank.by_hand - own, made_up=bank.made_up - {index})
            yield f"undo {index}", model.undo(rules, state, index), reopened
        elif run.state in {"failed", "skipped", "gap"}:
            yield f"rerun or backfill {index}", state.with_run(index, state="pending"), bank
            if run.time_of_day is not None and not run.has_launched:
                yield f"force a range with {index}", state.with_run(index, state="pending", force="possible"), bank
                noted = bank._replace(forced=bank.forced | {index})
                yield f"force {index} alone", state.with_run(index, state="pending", force="holder"), noted
            for outcome in ("done", "not needed"):
                yield f"resolve {index} as {outcome}", model.decide(rules, state, index, resolution=outcome), decided


def lost_day(rules, state, bank):
    """Return a violation if a past day is unpaid, and no payment of it is unfinished, listed or closed by a person."""
    for day in bank.unpaid_days(state.today):
        payments = [run for run in state.runs if run.day == day and not run.is_test]
        is_open = any(run.state in model.UNFINISHED or model.is_outstanding(rules, state, run) for run in payments)
        is_closed = any(each.day == day for each in bank.by_hand)
        launched = (run for run in payments if run.has_launched and run.resolution != model.SETTLED)
        is_closed |= any(run.resolution or run.state == "cancelled" for run in launched)
        if not is_open and not is_closed:
            return f"day {day} is lost"
    return None


def wrong_report(state, bank):
    """Return a violation if a day with one payment has two reports, or has an occurrence and no report."""
    for day in bank.paid:
        if sum(each.day == day for each in bank.launches) > 1:
            continue  # it was forced, or `once` did not apply
        if sum(each == day for each, _ in state.reports) > 1:
            return f"the report of day {day} is paid twice"
        (payment,) = (each.run for each in bank.launches if each.day == day)
        skips = [run for run in state.runs if run.day == day and run.state == "skipped" and run.time_of_day is not None]
        is_replaced = any(
            run.ids & state.runs[payment].ids and not run.resolution and not run.is_pruned for run in skips
        )
        is_known = any(hold.run == payment for hold in state.holds)
        if is_replaced and is_known and all(each != day for each, _ in state.reports | state.offers):
            return f"the report of day {day} is lost"
    return None


def starts():
    """Return the first states: a schedule at either time, with `once` or without."""
    return [
        (State(Definition(at, once)), Bank(owed=frozenset([0] if once else [])))
        for at, once in product((EARLY, LATE), IDS[:2])
    ]


def search(rules, max_commands, days):
    """Try every history with at most this many commands, breadth first."""
    fewest_commands = dict.fromkeys(starts(), 0)
    queue = deque((state, bank, 0, (f"start with {state.definition}",)) for state, bank in starts())
    while queue:
        state, bank, used, history = queue.popleft()
        steps = [(*each, used) for each in events(rules, state, bank, days)]
        if used < max_commands:
            steps += [(*each, None, used + 1) for each in commands(rules, state, bank)]
        for label, stepped, noted, repeat, count in steps:
            after = model.offer_reports(rules, stepped)
            if violation := repeat or lost_day(rules, after, noted) or wrong_report(after, noted):
                return Result(len(fewest_commands), violation, (*history, label))
            if count < fewest_commands.get((after, noted), count + 1):
                fewest_commands[after, noted] = count
                queue.append((after, noted, count, (*history, label)))
    return Result(len(fewest_commands))


def walk(rules, seeds, days):
    """Try a long, random history for each seed. Each kind of command is equally likely."""
    states = 0
    for seed in seeds:
        random = Random(seed)
        state, bank = random.choice(starts())
        history = [f"start with {state.definition}"]
        while steps := list(events(rules, state, bank, days)):
            if random.random() < COMMAND_SHARE:
                steps = [(*each, None) for each in commands(rules, state, bank)]
                kind = random.choice(sorted({label.split()[0] for label, *_ in steps}))
                steps = [each for each in steps if each[0].startswith(kind)]
            label, state, bank, repeat = random.choice(steps)
            state = model.offer_reports(rules, state)
            history.append(label)
            states += 1
            if violation := repeat or lost_day(rules, state, bank) or wrong_report(state, bank):
                return Result(states, violation, tuple(history))
    return Result(states)
