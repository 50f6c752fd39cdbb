"""Plans are drawn in advance from a seed, so that removing an action leaves the others unchanged."""

import json
from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from random import Random
from typing import Any

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from tests.explore.simulate.incidents import BEGINS_S, INCIDENTS, incident_actions
from tests.explore.simulate.refusals import LIMITS

INCIDENT_EVERY = 19  # seeds
FAULTY_S = 9.0  # how long faults and operators act
VOTERS = (3, 3, 3, 5)  # by seed
P_OVERRIDE = 0.3  # per attestation or rerun
P_WEBHOOKS = 0.3  # per plan
P_DEPENDENCIES = 0.5  # per plan
P_GUESTS = 0.5  # per plan
P_ROTATION = 0.5  # per guest
P_CORRUPTION = 0.3  # per plan
P_REFUSAL = 0.15  # per plan
P_SECOND_TENANT = 0.5  # per plan
P_UPGRADE = 0.4  # per plan
P_DEDICATED_SLOTS = 0.5  # per plan
CACHE_SIZES = (None, None, None, 0, 4, 4, 8, 16)  # per plan; no plan fills a cache of the production size


@dataclass(frozen=True)
class Action:
    """A fault or operator action at a fixed time.

    Attributes:
        at_s: seconds after the start.
    """

    at_s: float
    kind: str
    args: tuple[Any, ...] = ()

    def __str__(self) -> str:
        return f"{self.at_s:7.3f} {self.kind} {' '.join(map(str, self.args))}".rstrip()


@dataclass(frozen=True)
class Plan:
    """A scenario.

    Attributes:
        kind: a key of `scenario.DRAW`. All but "faults" use only `version`, `cache`, `bank` and `actions`.
        version: the cluster version to start with; None for the latest.
        cache: the number of rows at which voters trim their row cache; None for the production limit.
        slots: each worker's general slots.
        webhooks: each worker's dedicated webhook slots; 0 for none.
        small: likewise for the pool `small`.
        wild: the share of jobs and deliveries that may misbehave.
        power: whether a crash may be a power loss.
        tenants: whether there is a second tenant, with some workers restricted to one.
        bank: whether work moves money, and may declare `idempotent`.
    """

    seed: int
    kind: str = "faults"
    version: int | None = None
    voters: int = 3
    workers: int = 1
    slots: int = 2
    wild: float = 0.0
    power: bool = False
    tenants: bool = False
    webhooks: int = 0
    small: int = 0
    cache: int | None = None
    bank: bool = False
    actions: tuple[Action, ...] = ()

    def only(self, numbers: list[int]) -> Plan:
        """Return a copy with only the actions at these indexes."""
        return replace(self, actions=tuple(self.actions[number] for number in numbers))

    def to_json(self) -> str:
        """Serialize the plan, so that it can be replayed even if the generator changes."""
        own = {each.name: getattr(self, each.name) for each in fields(self) if each.name != "actions"}
        if self.kind != "faults":
            own = {key: own[key] for key in ("seed", "kind", "version", "cache", "bank")}
        actions = [[action.at_s, action.kind, *action.args] for action in self.actions]
        return json.dumps({**own, "actions": actions})

    @classmethod
    def from_json(cls, text: str) -> Plan:
        own = json.loads(text)
        actions = tuple(Action(at_s, kind, tuple(args)) for at_s, kind, *args in own.pop("actions"))
        return cls(**own, actions=actions)


def draw(seed: int) -> Plan:
    if seed % INCIDENT_EVERY == INCIDENT_EVERY - 1:
        return incident_plan(seed, list(INCIDENTS)[seed // INCIDENT_EVERY % len(INCIDENTS)])
    random = Random(f"{seed} plan")
    plan = Plan(
        seed=seed,
        version=LOWEST_RUNNING_VERSION if Random(f"{seed} version").random() < P_UPGRADE else None,
        voters=VOTERS[seed % len(VOTERS)],
        workers=random.choice((1, 1, 2, 2, 3)),
        slots=random.choice((1, 2, 4)),
        wild=random.choice((0.1, 0.4, 0.8)),
        power=random.random() < 0.3,
        tenants=Random(f"{seed} tenants").random()
        < P_SECOND_TENANT,  # a separate generator leaves other draws unchanged
    )
    places = Random(f"{seed} places")
    if places.random() < P_DEDICATED_SLOTS:
        plan = replace(plan, webhooks=places.choice((0, 1, 2)), small=places.choice((0, 1)))
    return with_cache_size(replace(plan, actions=tuple(_actions(random, plan))))


def incident_plan(seed: int, incident: str) -> Plan:
    """Return a plan with well-behaved jobs and one lasting fault."""
    steps = incident_actions(incident, BEGINS_S + round(Random(f"{seed} incident").random(), 3))
    return Plan(seed, slots=8, actions=tuple(Action(*each) for each in steps))


def with_cache_size(plan: Plan) -> Plan:
    """Return the plan with the row cache size of its seed."""
    return replace(plan, cache=Random(f"{plan.seed} cache").choice(CACHE_SIZES))


def _actions(random: Random, plan: Plan) -> list[Action]:
    """Draw the actions: in each seed some kinds come more often than usual, and others not at all."""
    drawn = [Action(0.8, "apply", (0,))]
    if plan.tenants:
        drawn.append(Action(0.9, "neighbour", ("apply", 0)))
    if Random(f"{plan.seed} delivers").random() < P_WEBHOOKS:
        drawn.append(Action(0.95, "deliver"))
    drawn += _dependency_actions(Random(f"{plan.seed} follows"))
    drawn += _guest_actions(Random(f"{plan.seed} guests"))
    rots = Random(f"{plan.seed} rots")
    if rots.random() < P_CORRUPTION:
        drawn.append(
            Action(round(rots.uniform(2.0, FAULTY_S), 3), "rot", (_voter(rots, plan), _duration_s(rots, 0.5, 2.0)))
        )
    refusals = Random(f"{plan.seed} refusals")
    if refusals.random() < P_REFUSAL:
        refusal = (refusals.choice(LIMITS), _duration_s(refusals, 1.0, 6.0))
        drawn.append(Action(round(refusals.uniform(1.0, FAULTY_S), 3), "refuse", refusal))
    backups = Random(f"{plan.seed} backups")
    drawn += [Action(round(backups.uniform(1.0, FAULTY_S), 3), "backup") for _ in range(backups.choice((0, 1, 2, 3)))]
    for rate, kind, args in _KINDS if plan.tenants else _KINDS[:-1]:
        many = _count(random, rate * random.choice((0.0, 0.5, 1.0, 1.0, 2.0)))
        drawn += [Action(round(random.uniform(1.0, FAULTY_S), 3), kind, args(random, plan)) for _ in range(many)]
    return sorted(drawn, key=lambda action: action.at_s)


def _dependency_actions(random: Random) -> list[Action]:
    """Draw, for some plans, the creation of dependent schedules and operator actions on them."""
    if random.random() >= P_DEPENDENCIES:
        return []
    drawn = [Action(0.97, "follow", (0,))]
    acts: tuple[tuple[str, Callable[[], Args]], ...] = (
        ("follow", lambda: (random.randrange(1, 5),)),
        ("enable", lambda: (random.choice("fghi"), random.random() < 0.6)),
        ("delete", lambda: (random.choice("fghi"),)),
        ("trigger", lambda: (random.choice("fghi"),)),
    )
    for _ in range(random.randrange(5)):
        kind, args = random.choice(acts)
        drawn.append(Action(round(random.uniform(1.0, FAULTY_S), 3), kind, args()))
    return drawn


def _guest_actions(random: Random) -> list[Action]:
    """Draw, for some plans, visits by operators with temporary credentials."""
    many = random.choice((1, 2, 3)) if random.random() < P_GUESTS else 0
    return [
        Action(
            round(random.uniform(1.0, FAULTY_S - 2.0), 3),
            "guest",
            (number, random.random() < P_ROTATION, round(2 * random.random(), 3)),
        )
        for number in range(many)
    ]


def _count(random: Random, rate: float) -> int:
    """Round `rate` up or down at random, preserving its mean."""
    whole = int(rate)
    return whole + (random.random() < rate - whole)


Args = tuple[Any, ...]


def _duration_s(random: Random, *limits_s: float) -> float:
    """Draw a duration between zero and a randomly chosen limit."""
    return round(random.choice(limits_s) * random.random(), 3)


def _voter(random: Random, plan: Plan) -> str:
    return random.choice(("owner", "owner", *(f"node{rank}" for rank in range(1, plan.voters + 1))))


def _worker(random: Random, plan: Plan) -> str:
    return f"worker{random.randint(1, plan.workers)}"


def _host(random: Random, plan: Plan) -> str:
    """Draw a voter, a worker or "owner"."""
    return random.choice((_voter, _worker))(random, plan)


LEAP_S = 35 * 86_400.0


def _kill_voter(random: Random, plan: Plan) -> Args:
    """Draw the arguments of `Faults.kill` for a voter."""
    how = random.choice(("now", "steps", "places", "places"))
    return _voter(random, plan), how, random.randint(1, 150), _duration_s(random, 0.1, 0.5, 1.5, 3.0)


def _kill_worker(random: Random, plan: Plan) -> Args:
    """Draw the arguments of `Faults.kill` for a worker."""
    how = random.choice(("now", "steps", "places", "places"))
    return _worker(random, plan), how, random.randint(1, 40), _duration_s(random, 0.1, 0.5, 1.5, 3.0)


def _partition(random: Random, plan: Plan) -> Args:
    """Draw the arguments of `Faults.partition`."""
    who = random.choice((_host(random, plan), _voter(random, plan), "desk"))
    direction = random.choice(("both", "both", "in", "out"))
    width = random.choice(("all", "voters", "some", "one"))
    duration_s = _duration_s(random, 0.3, 1.0, 3.0, 6.0)
    salt = random.randrange(1 << 16)
    if salt % 5 == 0:  # followers must forward
        who, width = "owner", "workers"
    return who, direction, width, duration_s, salt


def _slow(random: Random, plan: Plan) -> Args:
    """Draw the arguments of `Faults.add_latency`."""
    return (
        *(_host(random, plan), _voter(random, plan), random.choice((0.05, 0.3, 1.0))),
        _duration_s(random, 1.0, 4.0),
    )


def _when(random: Random, plan: Plan) -> Args:
    """Draw the arguments of `Faults.on_attempt_state`."""
    state = random.choice(("Claimed", "Admitted", "Admitted", "Accepted", "Cancelling", "Succeeded", "Unknown"))
    what = random.choice(("kill worker", "kill worker", "drain worker", "stall worker", "kill owner", "stall owner"))
    return (
        state,
        _worker(random, plan),
        round(random.choice((0, 0, 0.003, 0.02)), 3),
        what,
        _duration_s(random, 0.5, 3.0),
    )


def _stall(random: Random, plan: Plan) -> Args:
    """Draw the arguments of `Faults.stall`."""
    return _host(random, plan), _duration_s(random, 0.3, 1.0, 2.0, 4.0)


def _clock(random: Random, plan: Plan) -> Args:
    """Draw the arguments of `Faults.step_clock`. Only a step of `LEAP_S` is temporary."""
    who = random.choice((_host(random, plan), _voter(random, plan), "all"))
    step_s = random.choice((0.5, -0.5, 3.0, -3.0, 90.0, -90.0, 4_000.0, LEAP_S, LEAP_S))
    return (who, step_s, _duration_s(random, 1.0, 4.0)) if step_s == LEAP_S else (who, step_s)


def _unverified_attestation(random: Random, _: Plan) -> Args:
    """Draw the arguments of `Operators.attest_unverified`."""
    return random.randrange(100), _duration_s(random, 0.0, 0.0, 1.0, 3.0), random.random() < P_OVERRIDE


def _rerun(random: Random, _: Plan) -> Args:
    """Draw the arguments of `Operators.rerun`."""
    return random.randrange(100), random.random() < P_OVERRIDE, random.random() < P_OVERRIDE


def _neighbour(random: Random, plan: Plan) -> Args:
    """Draw the name and arguments of an action of the second tenant."""
    acts: tuple[tuple[str, Callable[[Random, Plan], Args]], ...] = (
        ("apply", lambda random, _: (random.randrange(5),)),
        ("trigger", lambda random, _: (random.choice("ab"),)),
        ("cancel", lambda random, _: (random.randrange(100),)),
        ("attest", _unverified_attestation),
        ("attest host", lambda random, plan: (_worker(random, plan), random.random() < P_OVERRIDE)),
        ("rerun", _rerun),
        ("reach over", lambda random, _: (random.choice(_CROSS_TENANT_ACTIONS), random.randrange(100))),
    )
    what, args = random.choice(acts)
    return what, *args(random, plan)


_CROSS_TENANT_ACTIONS = ("show", "attest", "cancel", "rerun", "freeze", "trigger", "disable", "delete")
_PATHS = ("/v1/poll", "/v1/permits", "/v1/reports")
_KINDS: tuple[tuple[float, str, Callable[[Random, Plan], Args]], ...] = (
    (1.0, "kill voter", _kill_voter),
    (1.5, "kill worker", _kill_worker),
    (0.4, "stop voter", lambda random, plan: (_voter(random, plan), _duration_s(random, 0.5, 2.0))),
    (0.4, "drain worker", lambda random, plan: (_worker(random, plan), _duration_s(random, 0.5, 2.0))),
    (0.2, "kill all", lambda random, _: (random.random() < 0.5, _duration_s(random, 0.5, 2.0))),
    (0.1, "outage", lambda random, _: (round(random.choice((30, 65, 90, 3700)) * (1 + random.random()), 3),)),
    (1.0, "part", _partition),
    (0.6, "loss", lambda random, _: (random.choice((0.05, 0.2, 0.5)), _duration_s(random, 1.0, 4.0))),
    (0.8, "lose", lambda random, _: (random.choice(_PATHS), random.choice((1, 1, 3, 20)))),
    (1.5, "when", _when),
    (0.6, "slow", _slow),
    (0.6, "cut", lambda random, plan: (_voter(random, plan), random.randrange(1 << 16))),
    (0.8, "stall", _stall),
    (0.3, "clock", _clock),
    (0.2, "fill", lambda random, plan: (_voter(random, plan), _duration_s(random, 1.0, 3.0))),
    (0.3, "flaw", lambda random, plan: (_host(random, plan), random.randint(1, 60), _duration_s(random, 0.5, 2.0))),
    (0.15, "wipe", lambda random, plan: (_worker(random, plan), _duration_s(random, 0.1, 1.0))),
    (0.15, "clone", lambda random, plan: (_worker(random, plan), _duration_s(random, 1.0, 6.0))),
    (1.5, "trigger", lambda random, _: (random.choice("abcd"),)),
    (2.0, "cancel", lambda random, _: (random.randrange(100),)),
    (0.7, "apply", lambda random, _: (random.randrange(1, 5),)),
    (0.7, "enable", lambda random, _: (random.choice("abc"), random.random() < 0.6)),
    (0.5, "attest host", lambda random, plan: (_worker(random, plan),)),
    (0.25, "freeze", lambda random, _: (_duration_s(random, 0.5, 3.0),)),
    (0.12, "restore", lambda *_: ()),
    (0.4, "deliver", lambda *_: ()),
    (0.4, "redeliver", lambda random, _: (random.randrange(100),)),
    (0.3, "delete", lambda random, _: (random.choice("abc"),)),
    (3.0, "attest", lambda random, _: (random.randrange(100),)),
    (1.5, "show", lambda random, _: (random.randrange(100),)),
    (0.15, "stop alone", lambda random, _: (_duration_s(random, 1.0, 4.0),)),
    (1.5, "overlap", lambda random, _: (random.randrange(8),)),
    (0.7, "trigger", lambda *_: ("e",)),
    (0.7, "beside", lambda random, _: (random.choice("ae"),)),
    (3.0, "attest unseen", _unverified_attestation),
    (0.4, "attest host unseen", lambda random, plan: (_worker(random, plan), random.random() < P_OVERRIDE)),
    (1.5, "rerun", _rerun),
    (1.0, "next", lambda random, _: (random.choice("abcde"),)),
    (6.0, "neighbour", _neighbour),  # must be last: single-tenant plans omit it
)
