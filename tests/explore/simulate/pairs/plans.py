"""The states from which pair plans start, and the plans: fixed sequences of operator actions, or random ones."""

from random import Random

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from tests.explore.simulate.pairs.actions import ACTIONS, AFTER_RESTORE, UNDER_ONCE
from tests.explore.simulate.pairs.oracle import DEPENDANT, SCHEDULE
from tests.explore.simulate.pairs.timetable import DAY_S
from tests.explore.simulate.plan import Action, Plan

INTERFACES = ("cli", "python")
REPORT = "report"
"""In a sequence of actions, the late report."""
REQUIRED = (SCHEDULE, DEPENDANT)
"""Makes all work of a plan required, but the check between these two."""

_START, _WAIT = (("start", "w1"),), (("wait", 3.5),)
_LAUNCH = (*_START, *_WAIT)
_FINISH = (*_LAUNCH, ("wait", 21))
_LOSE = (*_LAUNCH, ("cut_off", "w1"), ("wait", 40))
_CANCEL = (*_LAUNCH, ("operator", "cancel"))
_BACK_UP, _RESTORE = (("backup", "recent"),), (("operator", "restore"), (REPORT,))
_BEHIND = (("correct_clock",),)
_REWIND = (*_BEHIND, ("operator", "clock rewind"))
_DAILY = {"period_s": DAY_S, "set_name": "payments"}

_BASIC = {
    "scheduled": ({"delay_s": 45}, _START),
    "pending": ({}, _WAIT),
    "stranded": ({"task": "removed"}, _LAUNCH),
    "skipped": ({}, (*_WAIT, ("operator", "clock accept"), *_START)),
    "cancelled before its launch": ({}, (*_WAIT, ("operator", "cancel"), *_START)),
    "running": ({"script": ["overruns"]}, _LAUNCH),
    "running, with a dependant": ({"script": ["finishes"], "has_dependant": True}, _LAUNCH),
    "running and paused": ({"script": ["finishes"]}, (*_LAUNCH, ("operator", "pause"))),
    "awaiting a retry": ({"script": ["fails late"], "attempts": 2}, _FINISH),
    "cancelling": ({"script": ["finishes anyway"]}, _CANCEL),
    "cancelled, but complete": ({"script": ["finishes anyway"]}, (*_CANCEL, ("wait", 21))),
    "succeeded": ({}, (*_LAUNCH, ("wait", 1))),
    "failed": ({"script": ["fails late"]}, _FINISH),
    "failed outside retry_on": ({"script": ["fails unlisted"], "attempts": 2}, _FINISH),
    "failed permanently": ({"script": ["fails permanently"], "attempts": 2}, _FINISH),
    "timed out, but complete": ({"script": ["hands off"], "timeout_s": 5, "has_dependant": True}, _FINISH),
    "unknown, but complete": ({"script": ["finishes"]}, _LOSE),
    "unknown, but running": ({"script": ["overruns"]}, _LOSE),
    "unknown after a crash": ({"script": ["overruns"]}, (*_LAUNCH, ("kill", "w1"), ("wait", 35))),
    "attested, but complete": ({"script": ["finishes"], "has_dependant": True}, (*_LOSE, ("operator", "attest"))),
    "attested, but running": ({"script": ["overruns"]}, (*_LOSE, ("operator", "attest"))),
    "restored while running": ({"script": ["overruns"]}, (*_WAIT, *_BACK_UP, *_START, *_RESTORE)),
    "restored without its success": ({}, (*_WAIT, *_BACK_UP, *_LAUNCH, *_RESTORE)),
    "restored without its rerun": (
        {"script": ["fails late"]},
        (*_FINISH, *_BACK_UP, ("operator", "rerun"), *_WAIT, *_RESTORE),
    ),
    "restored without its webhook": (
        {},
        (("operator", "deploy a webhook"), *_LAUNCH, ("operator", "restore an old backup"), (REPORT,)),
    ),
    # The next occurrence falls due during the first rerun, and the dependant is slower than the schedule.
    "failed twice, with a dependant": (
        {"script": ["fails", "finishes"], "scripted": 2, "has_dependant": True, "dependant_script": ["overruns"]},
        (*_LAUNCH, ("wait", 230)),
    ),
    "failed, and a dependant replaced a cron schedule": (
        {"script": ["fails"], "has_predecessor": True},
        (*_FINISH, ("replace_predecessor",)),
    ),
    "failed, and a new dependant has a tenant's target": (
        {"script": ["fails"], "has_tenant": True},
        (*_FINISH, ("add_dependant",)),
    ),
    "succeeded, with a paused dependant": ({"has_dependant": True}, (("operator", "pause the dependant"), *_LAUNCH)),
    "paused for three periods, with a slow dependant": (
        {"has_dependant": True, "dependant_script": ["overruns"], "policies": {"catch_up": {"policy": "all"}}},
        (("operator", "pause"), *_START, ("wait", 310)),
    ),
    "pruned for a period": ({}, (("operator", "prune"), *_LAUNCH, ("wait", 2))),
    "succeeded today, from a list": (_DAILY | {"listed_days": 7}, (*_LAUNCH, ("wait", 1))),
    "due later today": (_DAILY, _START),
    "succeeded today": (_DAILY, (*_LAUNCH, ("wait", 1))),
}


def _steps(name, *, before=(), after=()):
    settings, steps = _BASIC[name]
    return (*before, ("set_up", settings), *steps, *after, *_BACK_UP)


def _under_wrong_clock(name, after):
    return _steps(name, before=(("wrong_clock",),), after=after)


STATES = {
    **{name: _steps(name) for name in _BASIC},
    **{f"{name}, clock behind": _under_wrong_clock(name, _BEHIND) for name in ("scheduled", "failed")},
    **{
        f"{name}, rewound": _under_wrong_clock(name, _REWIND)
        for name in ("scheduled", "running, with a dependant", "awaiting a retry", "failed")
    },
}
"""The steps that bring the schedule's first run and the job into each state."""

_EVENTS = (
    *[("report",)] * 4,
    *[("wait", duration_s) for duration_s in (2, 25, 60)],
    *[("cut_off", "w1"), ("kill", "w1"), ("shut_down", "w1"), ("start", "w2"), ("failover",), ("backup", "recent")],
)
_THEMES = (
    ("",),
    ("rerun", "restore", "attest", "clock rewind", "backfill --force", "freeze"),
    ("rerun", "restore", "clock", "cancel all", "reschedule", "backfill"),
    ("apply", "rename", "prune", "roll back", "delete", "put_schedule", "pause", "resume", "backfill", "clock rewind"),
    ("resolve", "rerun", "backfill", "restore", "clock", "resume", "attest", "cancel"),
    ("retime", "change", "reuse", "rename", "roll back", "prune", "pause", "resume", "backfill", "rerun"),
)
"""The prefixes of the actions that a sequence favours."""
_POLICIES = ({}, {}, {"overlap": "queue_all"}, {"overlap": "queue_one"}, {"keep": 1}, {"catch_up": {"policy": "none"}})


_REQUIRED_THEMES = (
    ("",),
    ("resolve", "run as", "rerun", "backfill", "cancel", "attest"),
    ("resolve", "run as", "restore", "clock", "freeze", "unfreeze", "attest", "resume --catch-up"),
    ("resolve", "toggle", "rename", "retime", "prune", "roll back", "delete", "pause", "resume", "add a check"),
    ("clock", "freeze", "unfreeze", "retime", "prune", "apply", "pause", "resume", "add a check", "run as"),
)
_REQUIRED_EVENTS = (*_EVENTS, ("outage", 400), ("outage", 1_000), ("wait", 170), ("submit_webhook",))
_REQUIRED_POLICIES = (*_POLICIES, {"retention": "1m"}, {"catch_up": {"policy": "all"}})
_UPGRADED_STATES = ("pending", "skipped", "running", "failed", "unknown, but complete", "restored without its rerun")


def _with_settings(steps, **settings):
    return [("set_up", each[1] | settings) if each[0] == "set_up" else each for each in steps]


def pair_plan(state, *names, interface="cli", version=None, **settings):
    """Return the plan that takes these actions, among which may be `REPORT`. Any report still due follows them.

    A tuple stands for its actions up to the first that changes something, and an `Action` for an event.
    `settings` replace those of the state.
    """
    return _plan(0, interface, [*_with_settings(STATES[state], **settings), *map(_step_of, names)], version)


def _step_of(name):
    if isinstance(name, Action):
        return name.kind, *name.args
    alternatives = (name,) if isinstance(name, str) else name
    return alternatives if alternatives == (REPORT,) else ("operator", *alternatives)


def draw_pairs(seed):
    """Return a longer sequence from a random state, with events between the actions."""
    random = Random(f"{seed} pairs")
    if seed % 2:
        return _draw_required(seed, random)
    policies, state = random.choice(_POLICIES), random.choice(list(STATES))
    settings = {"policies": policies, "edits_limits": seed % 3 == 0}
    steps = [*_with_settings(STATES[state], **settings), *_draw_steps(random, _THEMES, _EVENTS)]
    return _plan(seed, random.choice(INTERFACES), steps)


def _draw_required(seed, random):
    """Return a sequence whose work is required from the start, or from just after an upgrade."""
    settings = {"policies": random.choice(_REQUIRED_POLICIES)}
    version = LOWEST_RUNNING_VERSION if random.random() < 0.1 else None
    if version:
        state = STATES[random.choice(_UPGRADED_STATES)]
        steps = [*_with_settings(state, **settings), ("upgrade",), ("operator", "toggle required")]
    else:
        state = STATES[random.choice(list(STATES))]
        settings["edits_limits"] = seed % 3 == 0
        settings["required"] = random.choice((REQUIRED, REQUIRED, (DEPENDANT,), (SCHEDULE,)))
        if seed % 4 == 3:
            settings["within_s"] = 60
        if not any(each[0] == "replace_predecessor" for each in state):
            settings["has_dependant"] = True
        steps = _with_settings(state, **settings)
    steps += _draw_steps(random, _REQUIRED_THEMES, _REQUIRED_EVENTS)
    return _plan(seed, random.choice(INTERFACES), steps, version)


def _draw_steps(random, themes, events):
    theme = random.choice(themes)  # related actions must meet more often than chance allows
    drawn = [each for each in ACTIONS if each not in AFTER_RESTORE | UNDER_ONCE]
    favoured = random.sample([each for each in drawn if each.startswith(theme)], 8)
    for _ in range(random.randint(3, 10)):
        yield "operator", random.choice(favoured if random.random() < 0.8 else drawn)
        if random.random() < 0.5:
            yield random.choice(events)


def _plan(seed, interface, steps, version=None):
    actions = (Action(0, kind, (interface, *args) if kind == "set_up" else tuple(args)) for kind, *args in steps)
    return Plan(seed, kind="pairs", version=version, actions=tuple(actions))
