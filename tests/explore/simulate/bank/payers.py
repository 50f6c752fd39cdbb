"""The jobs and schedules that move money in job plans. They share the workers and faults of the plan's other jobs."""

import asyncio
from collections import defaultdict

from tests.explore.simulate.bank.accounts import Bank
from tests.explore.simulate.bank.charges import FORBIDS_REPEAT, KILLS_WORKER, Charge, Declined
from tests.explore.simulate.loop import LIFETIME
from tests.explore.simulate.operations.scenario import NAMESPACE, STATEMENT
from tests.explore.simulate.operations.timetable import timestamp

CRASH_AFTER_S = 1.5
DUE_AFTER_S = (2, 100)
DEFAULT_ATTEMPTS = {True: 3, False: 1, None: 1}


class Payers:
    """The part of a job scenario that acts on them. Besides the bank's invariants, it checks what no retry may revive.

    A *payer* is a job or schedule, as `plans.py` draws it. An occurrence is its name and due time.
    """

    def _set_up_payers(self):
        self._bank = Bank(self.report, self.oracle.counts)
        self._payers, self._schedule_times, self._payments = {}, {}, {}
        self._current, self._current_at_backup = {}, {}  # each schedule's setting
        self._occurrences, self._closed = {}, {}  # by run ID; why an occurrence must not launch
        self._runs, self._replacements = defaultdict(set), []
        self._suspects = {}  # by worker process, its latest launch of work that was killed twice in a row

    def payment_launched(self, execution):
        declared = execution.declared
        name, _ = occurrence = self._occurrences[execution.run_id] = execution.token
        self.note(f"launch {occurrence}.{execution.attempt}: {execution.behaviour}")
        self._runs[name].add(execution.run_id)
        self._check_suspect(execution)
        if Charge(*execution.behaviour).ending == KILLS_WORKER:
            self.hosts[LIFETIME.get().name].crash_after(CRASH_AFTER_S)
        self._check_retry(occurrence, declared)
        is_forbidden = self._current.get(name) is False
        is_forbidden |= FORBIDS_REPEAT.get()
        idempotent = False if is_forbidden else declared
        self._payments[execution] = self._bank.submitted(occurrence, idempotent, task_forbids=FORBIDS_REPEAT.get())
        self._bank.started(self._payments[execution])

    def _check_suspect(self, execution):
        """Check that a worker runs only one occurrence at a time whose last two launches died with their worker."""
        if [each.end for each in self._bank.since_request(execution.token)[-2:]] != ["killed", "killed"]:
            return
        self.oracle.counts["bank: launches after two losses"] += 1
        other = self._suspects.get(LIFETIME.get())
        is_alone = other is None or other.end is not None or self._closed.get(other.token) == "restored"
        self.oracle.require(is_alone, f"{execution.token} was lost twice, and runs beside another such run")
        self._suspects[LIFETIME.get()] = execution

    def _check_retry(self, occurrence, declared):
        payer, earlier = self._payers[occurrence[0]], self._bank.since_request(occurrence)
        require = self.oracle.require
        require(occurrence not in self._closed, f"{occurrence} launched although {self._closed.get(occurrence)}")
        limit = payer["attempts"] or DEFAULT_ATTEMPTS[declared]
        require(len(earlier) < limit, f"invariant 4: {occurrence} launched more than {limit} times")
        if earlier and earlier[-1].end == "killed":
            require(declared is True, f"invariant 4: {occurrence} is not idempotent, but was retried after a loss")
            require(payer["on_unknown"] != "release", f"invariant 4: {occurrence} was released, and then retried")

    def paid(self, execution):
        self.note(f"paid {execution.token}.{execution.attempt}")
        self._bank.take(self._payments[execution])

    def payment_ended(self, execution):
        self.note(f"{execution.end} {execution.token}.{execution.attempt}")
        self._bank.stopped(self._payments[execution], execution.end, was_asked=execution.saw_stop)

    async def _has_unfinished_payer(self):
        if any(each.end is None for each in self._payments):
            return True
        runs = await self.cluster.list_runs(limit="1000")
        return any(each["run_id"] in self._occurrences and each["state"] in {"Pending", "Active"} for each in runs)

    def _payers_attested(self, run_ids):
        for run_id in run_ids:
            self._bank.attested(self._occurrences.get(run_id))

    def _payers_backed_up(self):
        self._current_at_backup = dict(self._current)

    def _payers_restored(self):
        self._current = dict(self._current_at_backup)
        self._closed = dict.fromkeys(self._occurrences.values(), "restored")

    async def do_pay(self, name, payer):
        self._payers[name] = payer
        accepted, _ = await self._post("jobs", {"namespace": NAMESPACE, "id": name, **_settings(name, payer)})
        self.oracle.require(accepted, f"{name} was refused")

    async def do_replace_payment(self, name, payer):
        """Cancel a job that is not yet due, and submit it again. Like an application, believe the answer."""
        self._payers[name] = payer
        body = {"namespace": NAMESPACE, "id": name, **_settings(name, payer)}
        await self._require("jobs", body | {"delay_ms": 600_000})
        await self._require("jobs/cancel", {"namespace": NAMESPACE, "id": name})
        accepted, reply = await self._post("jobs", body)
        if not accepted:
            self.oracle.counts[f"bank: replacements refused with {reply['code']}"] += 1
            name = f"{name}-again"
            await self.do_pay(name, payer)
        self._replacements.append(name)

    async def _check_replacements(self):
        for name in self._replacements:
            if (await self._job(name)).get("state") == "Cancelled":
                self._bank.check_not_dropped(name)

    async def do_pay_on_schedule(self, name, payer):
        self._payers[name] = payer
        self._schedule_times[name] = [timestamp(int(self.cluster.now_s()) + each) for each in DUE_AFTER_S]
        await self._apply_payer(name, payer["idempotent"])

    async def do_edit_payer(self, name, idempotent):
        if name in self._current:
            await self._apply_payer(name, idempotent)

    async def _apply_payer(self, name, idempotent):
        body = {"namespace": NAMESPACE, "name": name, "at": self._schedule_times[name]}
        body |= _settings(name, self._payers[name] | {"idempotent": idempotent})
        accepted, _ = await self._post("apply", {"schedules": [body]})
        self.oracle.require(accepted, f"{name} was refused")
        if accepted:
            self._current[name] = idempotent

    async def do_cancel_payer(self, name):
        for run_id in sorted(self._runs[name]):
            if (await self._post("cancel", {"run_id": run_id}))[0]:
                self._closed[self._occurrences[run_id]] = "cancelled"

    async def do_rerun_payer(self, name):
        for run_id in sorted(self._runs[name]):
            if (await self._post("rerun", {"run_id": run_id}))[0]:
                self._bank.requested(self._occurrences[run_id])
                self._closed.pop(self._occurrences[run_id], None)

    async def do_rerun_payer_in_bulk(self, name):
        """Rerun work without an override, which consents to a repeat only if the work is idempotent."""
        for run_id in sorted(self._runs[name]):
            accepted, reply = await self._post("rerun/batch", {"run_ids": [run_id]})
            if accepted and not reply["results"][0]["refusal"]:
                self._bank.requested(self._occurrences[run_id], assumes_idempotent=True)
                self._closed.pop(self._occurrences[run_id], None)

    async def do_attest_despite_evidence(self):
        """Attest the payers' Unknown attempts, even those that a worker reports as running."""
        for row in (await self.cluster.get("/v1/unknown"))[1]:
            body = {key: row[key] for key in ("run_id", "attempt", "row_revision")} | STATEMENT
            if row["run_id"] not in self._occurrences:
                continue
            if (await self._post("attest", body | {"despite_evidence": "it cannot be"}))[0]:
                self._payers_attested([row["run_id"]])

    def do_declare(self, worker, forbids_repeat):
        """Deploy a release whose paying tasks declare `idempotent=False`, or nothing."""
        self.hosts[worker].forbids_repeat = forbids_repeat
        self.do_drain(worker)

    def do_reboot(self, worker):
        self.hosts[worker].boots += 1
        self.hosts[worker].kill()

    async def do_upgrade(self):
        self.cluster.upgrade()
        await asyncio.sleep(0.2)  # for the owner's next turn


def _settings(name, payer):
    """Return the keys that a job and a schedule share. The task's arguments repeat the setting, for the bank."""
    args = _without_none({"name": name, "script": payer["script"], "declared": payer["idempotent"]})
    call = {"task": f"charge_{payer['kind']}", "args": args}
    call["timeout_ms"] = payer["timeout_s"] and payer["timeout_s"] * 1000
    if payer["lists_declined"]:
        call["retry_on"] = [f"{Declined.__module__}.{Declined.__name__}"]
    if payer.get("lists_lost_reply") and payer["idempotent"] is not False:
        call["retry_on"] = [*call.get("retry_on", ()), "ConnectionError"]
    retry = {"attempts": payer["attempts"], "backoff_ms": payer["backoff_s"] * 1000}
    optional = {key: payer[key] for key in ("idempotent", "on_unknown")}
    return {"call": call, "retry": _without_none(retry), **_without_none(optional)}


def _without_none(table):
    return {key: value for key, value in table.items() if value is not None}
