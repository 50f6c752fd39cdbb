"""Executes the actions of a fault plan."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from tests.explore.simulate.adoption.plans import APPLY
from tests.explore.simulate.faults import Faults
from tests.explore.simulate.guests import Guests
from tests.explore.simulate.loop import Lifetime
from tests.explore.simulate.operators import Operators
from tests.explore.simulate.plan import Action
from tests.explore.simulate.tenants import NEIGHBOUR

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

_WATCH_S = 0.005


class ActionRunner:
    """Dispatches actions to the fault injector and the simulated operators."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._desk = world.network.hosts["desk"].lifetime = Lifetime("desk")
        self.faults, self.operators = faults, operators = Faults(world), Operators(world, self._desk)
        self.neighbours = Operators(world, self._desk, NEIGHBOUR)
        self.client_tasks: list[asyncio.Task[Any]] = []
        self._handlers: dict[str, Callable[..., object]] = {
            "kill voter": faults.kill,
            "kill worker": faults.kill,
            "kill service": faults.kill_service,
            "stop voter": faults.stop_voter,
            "stop alone": faults.stop_alone,
            "drain worker": faults.drain_worker,
            "kill all": faults.kill_all,
            "outage": faults.outage,
            "part": faults.partition,
            "loss": faults.set_loss_rate,
            "lose": faults.drop_replies,
            "when": faults.on_attempt_state,
            "slow": faults.add_latency,
            "cut": faults.cut,
            "stall": faults.stall,
            "clock": faults.step_clock,
            "refuse": world.refusals.arm,
            "fill": faults.fill_disk,
            "squeeze": faults.squeeze_disk,
            "last": faults.last_until,
            "expect health": world.conditions.expect_health,
            "flaw": faults.fail_disk,
            "wipe": faults.wipe,
            "clone": faults.clone,
            "rot": faults.corrupt_tables,
            "apply": operators.apply,
            APPLY: operators.apply_elsewhere,
            "burst": operators.trigger_burst,
            "stream": operators.trigger_stream,
            "trigger": operators.trigger,
            "cancel": operators.cancel,
            "cancel adopted": self._cancel_adopted,
            "enable": operators.set_enabled,
            "attest": operators.attest,
            "attest host": operators.attest_host,
            "freeze": operators.freeze_for,
            "restore": operators.restore,
            "backup": operators.backup,
            "deliver": operators.apply_webhooks,
            "redeliver": operators.redeliver,
            "delete": operators.delete,
            "show": operators.show,
            "overlap": operators.apply_overlap,
            "follow": operators.apply_dependencies,
            "beside": operators.trigger_concurrent,
            "attest unseen": operators.attest_unverified,
            "attest host unseen": operators.attest_host_unverified,
            "rerun": operators.rerun,
            "next": operators.read_next,
            "guest": Guests(world, operators).visit,
            "neighbour": self._neighbour,
        }

    def perform(self, action: Action) -> None:
        """Log and start an action. Client actions continue in the background."""
        self._world.note(f"action {action.kind} {' '.join(map(str, action.args))}")
        coroutine = self._handlers[action.kind](*action.args)
        if isinstance(coroutine, Coroutine):
            self.spawn_client(coroutine)

    async def _cancel_adopted(self, within_s: float) -> None:
        """Cancel adopted work, and stall its holder once that has stopped it, so that a former holder reports first."""
        world, cancelled = self._world, set()
        for _ in range(round(within_s / _WATCH_S)):
            await asyncio.sleep(_WATCH_S)
            for key, work in world.kubernetes.machine.works.items():
                row = world.checker.rows.attempts[key]
                if key in cancelled and work.cause is not None:
                    self.faults.stall(row["worker"], within_s)
                    return
                if row["adopted_from"] and work.alive and key not in cancelled:
                    cancelled.add(key)
                    self.spawn_client(self.operators.change("/v1/cancel", {"run_id": key[0]}))

    def _neighbour(self, what: str, *args: Any) -> Coroutine[Any, Any, None]:
        """Return the coroutine for an action of the second tenant's operators."""
        handlers: dict[str, Callable[..., Coroutine[Any, Any, None]]] = {
            "apply": self.neighbours.apply,
            "burst": self.neighbours.trigger_burst,
            "trigger": self.neighbours.trigger,
            "cancel": self.neighbours.cancel,
            "attest": self.neighbours.attest_unverified,
            "attest host": self.neighbours.attest_host_unverified,
            "rerun": self.neighbours.rerun,
            "reach over": self.neighbours.access_other_tenant,
        }
        return handlers[what](*args)

    def spawn_client(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine on the operators' host, add its task to `client_tasks` and return it."""
        task = self._world.loop.spawn(self._desk, coroutine)
        self.client_tasks.append(task)
        return task
