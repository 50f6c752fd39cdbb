"""Runs a job plan through the management API, and passes replies and executions to the oracle."""

import asyncio
import json
from datetime import datetime

from tests.explore.simulate.bank.payers import Payers
from tests.explore.simulate.jobs.deployment import Deployment, endpoint
from tests.explore.simulate.jobs.execution import stores_result
from tests.explore.simulate.jobs.oracle import Oracle
from tests.explore.simulate.jobs.plans import WORKERS
from tests.explore.simulate.jobs.schedules import FIRST_TOKEN, ScheduleOracle, schedule_body
from tests.explore.simulate.operations.scenario import NAMESPACE

SETTLE_STEPS = 20
CLAIMED_WITHIN_S = 0.5


class JobScenario(Payers, Deployment):
    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    async def _set_up(self):
        self._requests, self._backup, self._bulk_actions = [], None, []
        self._schedules = ScheduleOracle(self.oracle.counts, self.report)
        self._set_up_payers()
        await self._require("apply", {"endpoints": [endpoint("shop")]})
        for name in WORKERS:
            self._add_worker(name, 30)

    async def _act(self, kind, *args):
        await self._inspect()
        await super()._act(kind, *args)

    def launched(self, execution):
        if isinstance(execution.token, tuple):
            self.payment_launched(execution)
        elif execution.token < FIRST_TOKEN:
            super().launched(execution)
        else:
            self.note(f"launch once-{execution.token}")
            self._schedules.launched(execution)

    def ended(self, execution):
        if isinstance(execution.token, tuple):
            self.payment_ended(execution)
        elif execution.token < FIRST_TOKEN:
            super().ended(execution)

    async def _inspect(self):
        """Compare finished executions with their runs, before those can be pruned."""
        for run_id in dict.fromkeys(each.run_id for each in self.oracle.unconfirmed):
            self.oracle.check_run(run_id, run := await self._run_details(run_id))
            if run is not None:
                self.oracle.check_result(await self._job(run["schedule"].removeprefix("job:")), run)
        for each in self.oracle.overdue():
            self.oracle.check_overdue(each, await self._run_details(each.run_id))

    async def _run_details(self, run_id):
        status, run = await self.cluster.get(f"/v1/runs/{run_id}")
        return run if status == 200 else None

    async def _job(self, job_id):
        return (await self.cluster.get("/v1/job", namespace=NAMESPACE, id=job_id))[1]

    async def _finish(self):
        """Wait until no job is left to start, and check the final states."""
        await self._act("unfreeze")
        waiting = list(self.oracle.jobs)
        for _ in range(SETTLE_STEPS):
            await asyncio.sleep(50)
            await self._inspect()
            waiting = [each for each in waiting if not self.oracle.is_settled(each, await self._job(each))]
            if not waiting and not (self.plan.bank and await self._has_unfinished_payer()):
                break
        await asyncio.sleep(5)  # for the report of work that has just finished
        await self._inspect()
        self.oracle.check_all_confirmed()
        await self._check_replacements()
        for job_id in self.oracle.jobs:
            shown = await self._job(job_id)
            self.oracle.check_final_state(job_id, shown)
            if shown.get("run_id") and (run := await self._run_details(shown["run_id"])):
                self.oracle.check_retries(job_id, run)
                self.oracle.check_result(shown, run)

    async def do_submit(self, job_id, job, loses_reply):
        """Submit under a new key. Half of the submissions for a retained ID repeat its target."""
        known = self.oracle.jobs.get(job_id)
        if known is not None and job["token"] % 2 and not known.may_be_pruned(self.cluster.now_s() + 1):
            job = job | {key: getattr(known, key) for key in ("token", "kind", "script", "timeout_s")}
        self._requests.append((job_id, job, self.cluster.new_key(), self.cluster.now_s()))
        self.cluster.loses_reply = loses_reply
        await self._send(*self._requests[-1], is_retry=False)

    async def do_retry(self, n):
        """Repeat an earlier submission under its key."""
        if self._requests:
            await self._send(*self._requests[n % len(self._requests)], is_retry=True)

    async def _send(self, job_id, job, key, first_try_s, *, is_retry):
        """Post a submission, and pass its reply to the oracle unless that has seen it already."""
        _, reply = await self._post("jobs", job_body(job_id, job), key)
        if not (is_retry and reply["again"]):
            due_s = datetime.fromisoformat(reply["at"]).timestamp() if "at" in reply else None
            self.oracle.submitted(job_id, job, first_try_s, reply, due_s)

    async def do_schedule(self, token, kind):
        """Apply a one-shot schedule that is due within two seconds."""
        due_s = int(self.cluster.now_s()) + 2
        self._schedules.applied(token, due_s)
        await self._post("apply", {"schedules": [schedule_body(token, kind, due_s)]})

    async def do_reschedule(self, job_id, delay_s, loses_reply):
        self.cluster.loses_reply, sent_s = loses_reply, self.cluster.now_s()
        body = {"namespace": NAMESPACE, "id": job_id, "delay_ms": delay_s * 1000}
        accepted, reply = await self._post("jobs/reschedule", body)
        if accepted:
            self.oracle.rescheduled(job_id, sent_s, datetime.fromisoformat(reply["at"]).timestamp())
        else:
            self.oracle.counts[f"rescheduling refused: {reply.get('code')}"] += 1

    async def do_cancel(self, job_id, loses_reply):
        self.cluster.loses_reply = loses_reply
        accepted, reply = await self._post("jobs/cancel", {"namespace": NAMESPACE, "id": job_id})
        if accepted:
            self.oracle.cancelled(job_id, reply["state"])

    async def do_rerun(self, job_id, overrides):
        """Look at a job's run, then rerun or redeliver it, whatever it shows."""
        run_id = (await self._job(job_id)).get("run_id")
        if run_id and (shown := await self._run_details(run_id)):
            is_webhook = self.oracle.jobs[job_id].kind == "webhook"
            command, flag = ("redeliver", "delivered") if is_webhook else ("rerun", "succeeded")
            accepted, reply = await self._post(command, {"run_id": run_id, flag: overrides})
            if accepted:
                self.oracle.reran(job_id, shown, overrides=overrides)
            else:
                self.oracle.counts[f"rerun refused: {reply.get('reason')}"] += 1

    async def do_retry_now(self, job_id, loses_reply):
        """Ask to end the wait of a job's run, whatever its state."""
        if run_id := (await self._job(job_id)).get("run_id"):
            self.cluster.loses_reply = loses_reply
            accepted, reply = await self._post("retry-now", {"run_id": run_id})
            if accepted:
                self.oracle.ended_wait(job_id)
            else:
                self.oracle.counts[f"retry now refused: {reply.get('code')}"] += 1

    async def do_retry_all_now(self):
        _, page = await self.cluster.get("/v1/matches", action="retry_now", one_off="true")
        runs = {each["run"]["run_id"]: each["run"]["schedule"].removeprefix("job:") for each in page["matches"]}
        _, reply = await self._post("retry-now/batch", {"run_ids": list(runs)})
        for result in reply.get("results", ()):
            if result["refusal"] is None and runs[result["run_id"]] not in self._payers:
                self.oracle.ended_wait(runs[result["run_id"]])

    async def do_bulk(self, action, prefix, state):
        """Rerun or cancel every match under a new key."""
        self._bulk_actions.append((action, prefix, state, self.cluster.new_key(), set()))
        await self._send_bulk(*self._bulk_actions[-1])

    async def do_resume_bulk(self, n):
        """Repeat an earlier bulk action under its key, with a new selection."""
        if self._bulk_actions:
            await self._send_bulk(*self._bulk_actions[n % len(self._bulk_actions)])

    async def _send_bulk(self, action, prefix, state, key, changed):
        """Select and post one batch. `changed` collects the runs and jobs that were changed under the key."""
        _, page = await self.cluster.get("/v1/matches", action=action, prefix=prefix, state=state)
        jobs = [each["job"]["id"] for each in page["matches"] if each["job"]]
        runs = {run["run_id"]: run["schedule"].removeprefix("job:") for each in page["matches"] if (run := each["run"])}
        shown, body = {run_id: await self._run_details(run_id) for run_id in runs}, {"run_ids": list(runs)}
        if action == "cancel":
            body |= {"jobs": [{"namespace": NAMESPACE, "id": each} for each in jobs]}
            body |= {"only_pending": "Active" not in state}
        else:
            body |= {"may_have_run": True}  # these jobs declare nothing; the bank's payers rerun without it
        _, reply = await self._post(f"{action}/batch", body, key)
        subjects = [*zip(jobs, jobs, strict=True), *runs.items()]
        for (subject, job_id), result in zip(subjects, reply["results"], strict=True) if "results" in reply else ():
            self.oracle.require(job_id.startswith(prefix), f"a bulk {action} of {prefix} selected {job_id}")
            if result["refusal"] or result["again"]:
                self.oracle.counts[f"bulk {action}: {'refused' if result['refusal'] else 'not repeated'}"] += 1
                continue
            self.oracle.require(subject not in changed, f"a bulk {action} changed {job_id} twice under one key")
            changed.add(subject)
            self.oracle.counts[f"bulk {action}"] += 1
            if action == "rerun":
                self.oracle.reran(job_id, shown[subject], overrides=False)
            else:
                if body["only_pending"]:
                    self.oracle.cancelled_while_waiting(job_id, result["state"])
                self.oracle.cancelled(job_id, result["state"])

    async def do_attest(self):
        self._payers_attested(await super().do_attest())
        self.oracle.attested()

    def do_drain(self, worker):
        super().do_drain(worker)
        if worker == WORKERS[0]:
            self.oracle.fitting_worker_left()

    def do_deploy(self, release):
        """Restart the second worker with another release. The first can always run every task."""
        self.hosts[WORKERS[1]].release = release
        self.hosts[WORKERS[1]].drain()

    async def do_freeze(self):
        await self._require("freeze", {})
        self.oracle.frozen = True

    async def do_unfreeze(self):
        await self._require("unfreeze", {})
        self.oracle.frozen = False

    async def do_claim_and_freeze(self):
        """Lift a freeze until due work is claimed. No permit is granted during an action."""
        await self.do_unfreeze()
        await asyncio.sleep(CLAIMED_WITHIN_S)
        await self.do_freeze()

    async def do_outage(self, duration_s):
        """Advance the wall clock while there is no owner."""
        self.cluster.stop()
        self.cluster.clock.step_ms += duration_s * 1000
        self.oracle.clock_stepped()
        await self.cluster.start()

    def do_backup(self):
        self._backup = self.cluster.log.db.serialize(), self.oracle.snapshot()
        self._payers_backed_up()

    async def do_restore(self, freeze):
        """Replace the voters. Workers and their work carry on."""
        if self._backup is not None:
            self.cluster.restore(self._backup[0], freeze=freeze)
            self.oracle.restored(self._backup[1], freeze=freeze)
            self._payers_restored()
            self._schedules.restored(self.cluster.now_s())
            await self.cluster.start()


def job_body(job_id, job):
    """Return the submission of a plan's job."""
    args = {"token": job["token"], "script": job["script"]}
    body = {"namespace": NAMESPACE, "id": job_id, "delay_ms": job["delay_s"] * 1000}
    body |= {"deadline_s": job["deadline_s"], "retention_s": job["retention_s"], "required": False}
    if job["kind"] == "webhook":
        return body | {"webhook": {"endpoint": "shop", "body": json.dumps(args)}, "retry": {"backoff_ms": 4_000}}
    call = {"task": job["kind"], "args": args, "timeout_ms": job["timeout_s"] and job["timeout_s"] * 1000}
    call |= {"store_result": True} if stores_result(job["token"]) else {}
    retry = {"attempts": job["attempts"], "backoff_ms": 4_000, "jitter_ms": job.get("jitter_s", 0) * 1000}
    return body | {"call": call, "retry": retry}
