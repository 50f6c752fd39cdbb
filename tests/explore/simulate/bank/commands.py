"""The bank in fault plans, where every command, pod and remote job moves money."""

from random import Random

from fencepost.worker.protocol import WebhookTarget
from tests.explore.simulate.bank.accounts import SETTINGS, Bank

REFUSED = 3
"""The only positive exit code that an `on_exit_codes` lists. The bank takes nothing from work that ends with it."""
_PAYS_AT = (0.0, 0.5, 0.999, None)  # share of a job's duration; None: only if it completes


class CommandBank:
    """Declares `idempotent` for the operators, and passes the engines' events to the `Bank`.

    Without `Plan.bank` it declares nothing and takes no money.
    """

    def __init__(self, world):
        self._world, self._bank = world, Bank(world.checker.report)
        self.counts = self._bank.counts
        self._declared, self._occurrences, self._payments = {}, {}, {}

    def with_settings(self, body):
        """Return an apply body whose schedules declare a setting. A command's arguments show it to the engine."""
        return body | {"schedules": [self._with_setting(each) for each in body["schedules"]]}

    def _with_setting(self, schedule):
        name, argv = (schedule["namespace"], schedule["name"]), schedule.get("command", {}).get("argv", [])
        idempotent = Random(f"{self._world.plan.seed} declares {name} {argv}").choice((False, False, None, True, True))
        if idempotent is None:
            return schedule
        if argv:
            argv = [*argv, SETTINGS[idempotent]]
            schedule = schedule | {"command": {"argv": argv}}
        self._declared[*name, *argv] = idempotent
        return schedule | {"idempotent": idempotent}

    def submitted(self, claim):
        if not self._world.plan.bank or isinstance(claim.target, WebhookTarget):
            return
        binding = claim.binding
        name = binding.namespace, claim.schedule
        # A trigger has the time of its request, which two can share.
        is_scheduled = not binding.occurrence.startswith("manual")
        occurrence = self._occurrences[binding.run_id] = (
            *name,
            claim.scheduled_for if is_scheduled else binding.run_id,
        )
        idempotent = self._declared.get((*name, *getattr(claim.target, "argv", ())))
        self._payments[binding.run_id, binding.attempt] = self._bank.submitted(occurrence, idempotent)

    def started(self, work):
        if (payment := self._payments.get(work.key)) is None:
            return
        self._bank.started(payment)
        share = Random(f"{self._world.plan.seed} {work.key} pays").choice(_PAYS_AT)
        if share is not None and work.behaviour.exit_code != REFUSED:
            self._world.loop.after(share * work.behaviour.lasts_s, None, self._pay_if_alive, work)

    def _pay_if_alive(self, work):
        if work.alive:
            self._bank.take(self._payments[work.key])

    def stopped(self, work):
        if (payment := self._payments.get(work.key)) is None:
            return
        if work.completed:
            self._bank.take(payment)
        self._bank.stopped(payment, _ending(work))

    def requested(self, run_id):
        self._bank.requested(self._occurrences.get(run_id))

    def attested(self, run_id):
        self._bank.attested(self._occurrences.get(run_id))


def _ending(work):
    if work.exit_code is None:
        return "killed"
    if work.cause is not None:
        return "stopped"
    return {0: "returned", REFUSED: "refused"}.get(work.exit_code, "failed")
