"""Adds the bank to a drawn plan. Its choices have their own random stream, so the rest of the plan stays as it was."""

from dataclasses import replace
from random import Random

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from tests.explore.simulate.bank.charges import KILLS_WORKER, NEVER, PAYS, STEPS, Charge, draw_charge
from tests.explore.simulate.jobs.plans import LENGTH_S, WORKERS
from tests.explore.simulate.plan import Action

P_BANK = 0.6  # per plan
P_SERVICE_KILL = 0.4  # per kill of a worker in a fault plan with a bank
P_CRASHING_TASK = 0.3  # per job plan with a bank
P_SCRIPT = 0.7  # per pair plan with a bank
P_UPGRADE = 0.2  # per job plan with a bank
_SETTINGS = (False, False, None, True, True)
_KINDS_OF_PAYER = ("pay", "pay", "pay_on_schedule")
_CHARGES = {
    "finishes": Charge(STEPS, on_stop="aborts"),
    "finishes anyway": Charge(STEPS),
    "overruns": Charge(STEPS, on_stop="aborts", step_s=20),
    "fails": Charge(NEVER, "retries later", "aborts"),
    "fails late": Charge(STEPS, "loses the reply", "aborts"),
    "hands off": Charge(STEPS, on_stop="aborts"),
}
"""What replaces each behaviour in the script of a pair plan's state."""
_PASTE = ("operator", "paste as printed")
_OUTAGE, _TRIGGER = ("outage", 400), ("operator", "trigger")
_PASTES = (
    *((), (("wait", 25),), (_OUTAGE,), (_TRIGGER, ("wait", 25)), (_OUTAGE, _TRIGGER, ("wait", 25))),
    (_OUTAGE, ("operator", "retime later")),
    (_OUTAGE, ("backup", "recent"), _TRIGGER, ("wait", 25), ("operator", "restore"), ("report",)),
)
"""What may precede a paste."""
_PAIR_EVENTS = (
    *(("declare", False), ("declare", False), ("declare", True), ("kill", "w1"), ("shut_down", "w1")),
    *(("operator", "attest"), ("wait", 25), ("report",)),
)


def with_command_bank(plan):
    """Return a fault plan whose schedules may declare `idempotent`."""
    random = Random(f"{plan.seed} bank")
    if random.random() >= P_BANK:
        return replace(plan, bank=False)
    return replace(plan, bank=True, actions=tuple(_with_service_kill(random, each) for each in plan.actions))


def _with_service_kill(random, action):
    """Extend some kills of a worker to its whole service."""
    if action.kind != "kill worker" or random.random() >= P_SERVICE_KILL:
        return action
    worker, *_, down_s = action.args
    return Action(action.at_s, "kill service", (worker, down_s))


def with_payments(plan):
    """Return a job plan, perhaps with jobs and schedules that pay, and with incidents in the middle of their launches."""
    random = Random(f"{plan.seed} bank")
    if random.random() >= P_BANK:
        return plan
    added, version = [], None
    if random.random() < P_UPGRADE:
        version = LOWEST_RUNNING_VERSION
        added.append(Action(random.randrange(1, LENGTH_S // 2), "upgrade"))
    for batch in range(6):
        at_s = random.randrange(1, LENGTH_S)
        names = [f"pay-{batch}{each}" for each in "abcd"]
        added += [Action(at_s, random.choice(_KINDS_OF_PAYER), (name, _payer(random))) for name in names]
        for kind, *args in random.choice(_incidents(random, names)):
            at_s += args[0] if kind == "wait" else random.randrange(1, 14)
            added += [Action(at_s, kind, tuple(args))] * (kind != "wait")
    deployments_s = [each.at_s for each in added if (each.kind, each.args) == ("declare", (WORKERS[-1], True))]
    if deployments_s:
        added += rerun_across_deployment(deployments_s[0])
    _list_lost_replies(Random(f"{plan.seed} lists"), added)
    if random.random() < P_CRASHING_TASK:
        added += crashing_batch(random.randrange(1, LENGTH_S))
    if version is None:  # cluster version 12 accepts the replacement, and drops it
        added.append(replaced_payment(random.randrange(1, LENGTH_S)))
    actions = sorted((*plan.actions, *added), key=lambda action: action.at_s)
    return replace(plan, bank=True, version=version, actions=tuple(actions))


def _list_lost_replies(random, actions):
    """Let some payers retry a lost reply until they are edited to `false`.

    The manual has such a list removed before a task's own code declares `False`, so plans that deploy that have none.
    """
    if any(each.kind == "declare" for each in actions):
        return
    for _, payer in (each.args for each in actions if each.kind in _KINDS_OF_PAYER):
        payer["lists_lost_reply"] = random.random() < 0.5


def replaced_payment(at_s):
    """Return an operator's cancellation of a payment, followed by its submission under the same ID."""
    payer = _payer(Random(0)) | {"kind": "async", "idempotent": False, "script": [list(PAYS)]}
    return Action(at_s, "replace_payment", ("renewal", payer | dict.fromkeys(("timeout_s", "on_unknown"))))


def rerun_across_deployment(at_s):
    """Return an idempotent job that pays and loses the reply before a deployment, and its bulk rerun after that."""
    payer = _payer(Random(0)) | {"kind": "async", "idempotent": True, "attempts": 1}
    payer |= dict.fromkeys(("timeout_s", "on_unknown"))
    payer["script"] = [list(PAYS._replace(ending="loses the reply")), list(PAYS)]
    return [Action(max(1, at_s - 30), "pay", ("refund", payer)), Action(at_s + 70, "rerun_payer_in_bulk", ("refund",))]


def crashing_batch(at_s, neighbours=7):
    """Return the submissions of an idempotent job that kills its worker every time, and of its harmless neighbours."""
    payer = _payer(Random(0)) | {"kind": "async", "idempotent": True, "backoff_s": 4}
    payer |= dict.fromkeys(("attempts", "timeout_s", "on_unknown"))
    charges = {"culprit": Charge(NEVER, KILLS_WORKER)} | {f"neighbour-{n}": Charge(STEPS) for n in range(neighbours)}
    return [Action(at_s, "pay", (name, payer | {"script": [list(charge)]})) for name, charge in charges.items()]


def with_charges(plan):
    """Return a pair plan, perhaps with work that declares `idempotent` and may pay early, and with pasted advice."""
    random = Random(f"{plan.seed} bank")
    if random.random() >= P_BANK:
        return plan
    actions = [_charging_set_up(random, each) if each.kind == "set_up" else each for each in plan.actions]
    last_of_state = next(n for n, each in enumerate(actions) if each.kind == "backup")
    for kind, *args in random.sample(_PAIR_EVENTS, 2):
        actions.insert(random.randint(last_of_state + 1, len(actions)), Action(0, kind, tuple(args)))
    for steps in random.sample(_PASTES, 2):
        at = random.randint(last_of_state + 1, len(actions))
        actions[at:at] = [Action(0, kind, tuple(args)) for kind, *args in (*steps, _PASTE)]
    if random.random() < P_SCRIPT:  # a paste would leave it nothing to run
        actions.insert(actions.index(Action(0, _PASTE[0], _PASTE[1:])), Action(0, "run_script"))
    for action in (Action(0, "read_advice"), Action(0, "paste_kept", (1,))):
        actions.insert(random.randint(last_of_state + 1, len(actions)), action)
    ending = Action(0, "paste_kept", (2,)), Action(0, _PASTE[0], _PASTE[1:])
    if Action(0, "operator", ("restore",)) in actions:
        ending += tuple(Action(0, "operator", (name,)) for name in ("attest --restored", "rerun --restored"))
    return replace(plan, bank=True, actions=(*actions, *ending))


def _charging_set_up(random, action):
    interface, settings = action.args
    added = {"idempotent": random.choice(_SETTINGS), "attempts": random.choice((1, 3, 3))}
    if random.random() < 0.1 and "listed_days" not in settings:
        added["policies"] = settings.get("policies", {}) | {"max_runs": 3}
    if random.random() < 0.4:
        added["timeout_s"] = 12
    script = settings.get("script") or random.choices(list(_CHARGES), k=random.choice((0, 1, 1)))
    if _CHARGES.keys() >= set(script):
        added |= {"script": [_as_charge(random, each, added["attempts"]) for each in script], "scripted": 3}
    return Action(0, "set_up", (interface, settings | added))


def _as_charge(random, behaviour, attempts):
    charge = _CHARGES[behaviour]
    if charge.pays_at != NEVER:
        charge = charge._replace(pays_at=random.randint(0, STEPS))
    if charge.on_stop == "aborts":
        checks = "always checks" if attempts == 1 else "checks"
        charge = charge._replace(on_stop=random.choice(("aborts", "aborts", checks, "returns")))
    return list(charge)


def _payer(random):
    return {
        "kind": random.choice(("blocking", "async")),
        "script": [*(draw_charge(random) for _ in range(random.choice((1, 2)))), list(PAYS)],
        "idempotent": random.choice(_SETTINGS),
        "attempts": random.choice((None, 2, 3, 3)),
        "backoff_s": random.choice((4, 4, 45)),
        "timeout_s": random.choice((None, None, 12)),
        "lists_declined": random.random() < 0.4,
        "on_unknown": random.choice((None, None, None, "hold", "prove", "release")),
    }


def _incidents(random, names):
    worker = random.choice(WORKERS)
    drain, kill, reboot = ("drain", worker), ("kill", worker), ("reboot", worker)
    edits = [("edit_payer", name, random.choice((False, False, True))) for name in names[:3]]
    cancels, reruns = ([(kind, name) for name in names[:2]] for kind in ("cancel_payer", "rerun_payer"))
    declares = [("declare", each, True) for each in WORKERS]
    return [
        [drain, ("wait", 30), *reruns],
        [kill, ("attest",), *reruns],
        [reboot, kill],
        [drain, ("wait", 90), *(("rerun_payer_in_bulk", name) for name in names)],
        [random.choice((drain, kill)), *edits],
        [*edits, random.choice((drain, kill)), ("attest",)],
        [("wait", 15), *edits],
        [*declares, ("wait", 90), *(("declare", each, False) for each in WORKERS)],
        [kill, *cancels, ("attest",), *reruns],
        [*cancels, kill, ("attest",)],
        [("wait", 55), ("attest_despite_evidence",)],
    ]
