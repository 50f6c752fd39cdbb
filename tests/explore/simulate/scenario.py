"""Runs a plan: its actions, then recovery, then the final checks."""

import asyncio
import gc
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch

from fencepost.runner.checkpoint.tables import cache
from tests.explore.raft_faults.recording import files_watched
from tests.explore.simulate.actions import ActionRunner
from tests.explore.simulate.adoption.plans import draw_adoption
from tests.explore.simulate.alerts.plans import draw_alerts
from tests.explore.simulate.alerts.scenario import AlertScenario
from tests.explore.simulate.backlog.plans import draw_backlog
from tests.explore.simulate.backlog.scenario import BacklogScenario
from tests.explore.simulate.bank.plans import with_charges, with_command_bank, with_payments
from tests.explore.simulate.bursts.plans import draw_bursts
from tests.explore.simulate.careless.plans import draw_careless
from tests.explore.simulate.careless.scenario import CarelessScenario
from tests.explore.simulate.chains.plans import draw_chains
from tests.explore.simulate.chains.scenario import ChainScenario
from tests.explore.simulate.dates.plans import draw_dates
from tests.explore.simulate.dates.scenario import DateScenario
from tests.explore.simulate.delays.plans import draw_delays
from tests.explore.simulate.delays.scenario import DelayScenario
from tests.explore.simulate.edits.plans import draw_edits
from tests.explore.simulate.edits.scenario import EditScenario
from tests.explore.simulate.groups.plans import draw_groups
from tests.explore.simulate.groups.scenario import GroupScenario
from tests.explore.simulate.healing import Healing
from tests.explore.simulate.jobs.plans import draw_jobs
from tests.explore.simulate.jobs.scenario import JobScenario
from tests.explore.simulate.loop import Stuck, Task
from tests.explore.simulate.operations.plans import draw_operations
from tests.explore.simulate.operations.scenario import Scenario
from tests.explore.simulate.overload import OverloadScenario, draw_overload
from tests.explore.simulate.pairs.plans import draw_pairs
from tests.explore.simulate.pairs.scenario import PairScenario
from tests.explore.simulate.paydays.plans import draw_paydays
from tests.explore.simulate.paydays.scenario import PaydayScenario
from tests.explore.simulate.plan import FAULTY_S, Plan, draw, with_cache_size
from tests.explore.simulate.recoveries.plans import draw_recoveries
from tests.explore.simulate.recoveries.scenario import RecoveryScenario
from tests.explore.simulate.retimings.plans import draw_retimings
from tests.explore.simulate.retimings.scenario import RetimingScenario
from tests.explore.simulate.reverts.plans import draw_reverts
from tests.explore.simulate.reverts.scenario import RevertScenario
from tests.explore.simulate.timings import permits_expire_early
from tests.explore.simulate.twins import find_divergence
from tests.explore.simulate.volumes.plans import draw_volumes
from tests.explore.simulate.volumes.scenario import VolumeScenario
from tests.explore.simulate.world import CLUSTER_ID, World
from tests.support.memory_disk import MEMORY_DISK

DRAW = {
    "operations": lambda seed: with_cache_size(draw_operations(seed)),
    "faults": lambda seed: with_command_bank(draw(seed)),
    "jobs": lambda seed: with_cache_size(with_payments(draw_jobs(seed))),
    "backlog": lambda seed: with_cache_size(draw_backlog(seed)),
    "groups": lambda seed: with_cache_size(draw_groups(seed)),
    "edits": lambda seed: with_cache_size(draw_edits(seed)),
    "chains": lambda seed: with_cache_size(draw_chains(seed)),
    "retimings": lambda seed: with_cache_size(draw_retimings(seed)),
    "delays": lambda seed: with_cache_size(draw_delays(seed)),
    "dates": lambda seed: with_cache_size(draw_dates(seed)),
    "alerts": lambda seed: with_cache_size(draw_alerts(seed)),
    "careless": lambda seed: with_cache_size(draw_careless(seed)),
    "paydays": lambda seed: with_cache_size(draw_paydays(seed)),
    "reverts": draw_reverts,
    "recoveries": lambda seed: with_cache_size(draw_recoveries(seed)),
    "pairs": lambda seed: with_cache_size(with_charges(draw_pairs(seed))),
    "adoption": lambda seed: with_command_bank(draw_adoption(seed)),
    "bursts": lambda seed: with_command_bank(draw_bursts(seed)),
    "volumes": lambda seed: with_cache_size(draw_volumes(seed)),
    "overload": draw_overload,
}
_SCENARIOS = {
    "operations": Scenario,
    "jobs": JobScenario,
    "backlog": BacklogScenario,
    "groups": GroupScenario,
    "edits": EditScenario,
    "chains": ChainScenario,
    "retimings": RetimingScenario,
    "delays": DelayScenario,
    "dates": DateScenario,
    "alerts": AlertScenario,
    "careless": CarelessScenario,
    "paydays": PaydayScenario,
    "reverts": RevertScenario,
    "recoveries": RecoveryScenario,
    "pairs": PairScenario,
    "volumes": VolumeScenario,
    "overload": OverloadScenario,
}


@dataclass(frozen=True)
class ScenarioResult:
    """The result of a fault plan, with its closed world."""

    plan: Plan
    violations: list[str]
    transcript: list[str]
    world: World


def run_plan(plan: Plan) -> Any:
    """Run a plan of any kind. All results have `plan`, `violations` and `transcript`."""
    with patch.object(cache, "MAX_CACHED", cache.MAX_CACHED if plan.cache is None else plan.cache):
        return _run_fault_plan(plan) if plan.kind == "faults" else _SCENARIOS[plan.kind](plan).run()


def _run_fault_plan(plan: Plan) -> ScenarioResult:
    Task.serials = count()
    short = permits_expire_early()
    with short, files_watched(), tempfile.TemporaryDirectory(dir=MEMORY_DISK) as home, _gc_disabled():
        world = World(plan, Path(home))
        try:
            with world.coverage.recorded():
                world.loop.run_until_complete(_run_world(world))
        except Stuck as stuck:
            world.checker.report(f"stuck: {stuck}")
        world.close()
        if (
            not world.checker.violations
            and (found := find_divergence(CLUSTER_ID, world.checker.commands, tables=world.checker.tables)) is not None
        ):
            world.checker.report(found)
        return ScenarioResult(plan, world.checker.violations, world.transcript, world)


def run_seed(seed: int) -> ScenarioResult:
    """Draw and run a seed's fault plan."""
    return run_plan(draw(seed))


@contextmanager
def _gc_disabled() -> Iterator[None]:
    """Collect garbage, then disable collection in the block, because its timing would break exact replay."""
    gc.collect()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


async def _run_world(world: World) -> None:
    """Start all processes and run the fault phase, then the recovery phase unless there was a violation."""
    acting = ActionRunner(world)
    world.network.keep_linked()
    for name in (*world.voters, *world.workers):
        world.start(name)
    for action in world.plan.actions:
        world.loop.after(action.at_s, None, acting.perform, action)
    began_s = world.loop.now_s
    while world.loop.now_s < began_s + FAULTY_S + 0.5 + world.pause_s and not world.checker.violations:  # noqa: ASYNC110 - polls the simulation from outside
        await asyncio.sleep(0.1)
    if not world.checker.violations:
        await Healing(world, acting).run()
