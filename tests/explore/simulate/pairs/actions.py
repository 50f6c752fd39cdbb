"""The table of operator actions. Each uses the CLI or the Python client as the manual does, and informs the oracle."""

import asyncio
import re
from copy import copy
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial

import fencepost
from tests.explore.simulate import announcements
from tests.explore.simulate.operations.scenario import STATEMENT
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.pairs import interfaces
from tests.explore.simulate.pairs.oracle import (
    ALIVE,
    CHECK,
    DEPENDANT,
    PREDECESSOR,
    RESTORED,
    SCHEDULE,
    SUCCEEDED,
    UNFINISHED,
    UNKNOWN,
    WEBHOOK_JOB,
    work_of,
)
from tests.explore.simulate.pairs.pasting import Paster
from tests.explore.simulate.pairs.precautions import Precaution
from tests.explore.simulate.pairs.project import ALERTS, NAMESPACE, WEBHOOK, WEBHOOK_NAMESPACE, Release, file_table
from tests.explore.simulate.pairs.resolving import Resolver
from tests.explore.simulate.pairs.timetable import PERIOD_S
from tests.explore.simulate.pairs.world import list_runs

JOB = "order-1"
POSTPONE_S = 100
_STATEMENT = [word for option, text in STATEMENT.items() for word in (f"--{option}", text)]
_OVERRIDES = {"succeeded": {SUCCEEDED, RESTORED}, "force": {RESTORED}, "current": set()}
_OTHER_SCHEDULES = ("has_dependant", "has_predecessor", "has_check")
_DEPENDANT = f"{NAMESPACE}/{DEPENDANT}"


def _full_name(entry):
    return f"{entry['namespace']}/{entry['name']}"


def _with_advised_rename(release, printed):
    found = re.search(rf"/{release.name}: has the same work and times as {NAMESPACE}/([\w-]+)", printed)
    found = found or re.search(rf'if you renamed \S+, add renamed_from = "({SCHEDULE}[\w-]*)"', printed)
    return replace(release, renamed_from=found[1]) if found else release


class Operator:
    """The actions of one plan. They act on every run in the namespace, so on the schedule's and the job's alike.

    Attributes:
        uses_python: declare schedules in code, and use the client wherever it has a method.
        listing: taken just before the current action.
        named: the schedules that the current action has named or pruned; None if it may change any.
    """

    def __init__(self, scenario, project, *, uses_python):
        self._scenario, self._oracle, self._cluster = scenario, scenario.oracle, scenario.cluster
        self._command, self._call = scenario.interfaces.command, scenario.interfaces.call
        self.project, self.uses_python, self.listing, self._jobs = project, uses_python, None, 1
        self.named, self.resolver = set(), Resolver(scenario, uses_python=uses_python)
        self.paster = Paster(scenario)

    @property
    def _schedule(self):
        return f"{NAMESPACE}/{self._oracle.intent.name}"

    @property
    def _required(self):
        """The setting for new jobs and webhooks."""
        return self.project.as_required if SCHEDULE in self._oracle.intent.required else {"required": False}

    async def _change(self, command, method, subject, **options):
        """Run a command or the equivalent method. `options` are switches, which both spell alike."""
        self.named.add(subject)
        if self.uses_python:
            return await self._call(method, subject, **options)
        return await self._command(command, subject, *(f"--{each.replace('_', '-')}" for each in options))

    async def _stop_planning(self, **changes):
        intent, runs = self._oracle.intent, await list_runs(self._cluster)
        planned = intent.planned if intent.pause or not intent.is_defined else frozenset()
        self._oracle.ask(**changes, planned=planned | set(map(work_of, runs)))

    # Deployments.

    async def set_up(self):
        """Add a notification rule, the schedule and, in Python, a schedule that is made at run time."""
        kept = {"pager", "report"}
        if self.uses_python:
            await self._call("apply", {"endpoints": ALERTS["endpoint"]})
            await self._command("apply -f", self.project.write_file(ALERTS))
            await self._call("put_schedule", f"{NAMESPACE}/adhoc", **self.project.settings("adhoc"), manual=True)
            kept.add("adhoc")
        await self._deploy(self.project.latest, "apply")
        self._oracle.ask(kept=frozenset(kept))

    async def _apply(self, command, declarations, other_tables, *, is_other_source=False):
        self.named.update(declarations)
        if not self.uses_python:
            tables = other_tables | {"schedule": [file_table(*each) for each in declarations.items()]}
            name = "other.toml" if is_other_source else "schedules.toml"
            return await self._preview_and_apply(command, "-f", self.project.write_file(tables, name))
        with interfaces.declared(declarations):
            return await self._preview_and_apply(command, "--tasks", __name__ if is_other_source else interfaces.MODULE)

    async def _preview_and_apply(self, command, *words):
        """Apply and, if that prunes, require its dry run to show the same refusal, or renames and deletions."""
        if "--prune" not in command or "--dry-run" in command:
            return await self._command(command, *words)
        preview = (await self._command(command, *words, "--dry-run")).value
        outcome = await self._command(command, *words)
        shown = preview and (set(preview.get("renames", ())), set(preview.get("deletes", ())))
        made = outcome.value and (
            {_full_name(each) for each in outcome.value["schedules"] if "renamed_from" in each},
            set(map(_full_name, outcome.value.get("deleted", ()))),
        )
        self._oracle.require(shown == made, f"rule 3: the dry run differs from the apply: {shown}, not {made}")
        return outcome

    async def _deploy(self, release, command="apply --prune --yes"):
        """Deploy a release. A new name states the old one unless nothing else changes, or the cluster had it before."""
        intent = self._oracle.intent
        is_same_target = intent.call == release.call
        if Precaution.STATE_AN_EDITED_RENAME in self._scenario.precautions:
            # The setting is also an argument of the task, so changing it changes the target.
            is_same_target &= intent.idempotent == self.project.idempotent
        is_same_work = is_same_target and intent.timetable == release.timetable
        is_only_renamed = intent.is_defined and is_same_work and not intent.is_made_at_run_time
        if release.name not in {None, *intent.names} and not is_only_renamed:
            release = replace(release, renamed_from=intent.name)
        self.named.update((self._schedule, _DEPENDANT, f"{NAMESPACE}/{CHECK}", f"{NAMESPACE}/{PREDECESSOR}"))
        if release.required:
            await self._scenario.subscribe()
        declarations = self.project.declarations(release)
        replaces_predecessor = intent.has_predecessor and _DEPENDANT in declarations
        if replaces_predecessor and await self._should_rename_predecessor(command, declarations):
            declarations[_DEPENDANT]["renamed_from"] = PREDECESSOR
        outcome = await self._apply(self._with_set(command), declarations, ALERTS)
        if outcome.succeeded:
            self.project.deployed(release)
            self._oracle.was_warned_of_redefinition |= any("(redefined)" in each for each in outcome.warnings)
            self._oracle.ask(
                **{each: getattr(self.project, each) and release.name is not None for each in _OTHER_SCHEDULES}
            )
            if release.name is not None:
                self._check_revival(intent, outcome)
                await self._defined(release, is_made_at_run_time=False)
            elif not intent.is_made_at_run_time:
                self._oracle.required.check_stop_is_named(intent, outcome.notes)
                pruned_s = self._cluster.now_s() if intent.is_defined else intent.pruned_s
                await self._stop_planning(is_defined=False, pruned_s=pruned_s)
        return outcome

    async def _should_rename_predecessor(self, command, declarations):
        """Return whether to give the dependant `renamed_from`. Unless it is idempotent, the dry run must advise that."""
        old, new = self._oracle.intent.idempotent, self.project.idempotent
        if not any(map(self._oracle.forbids_repeat, (old, new))):
            return old != new and Precaution.STATE_AN_EDITED_RENAME in self._scenario.precautions
        preview = await self._apply(self._with_set(f"{command} --dry-run"), declarations, ALERTS)
        advice = rf'{_DEPENDANT}: (repeats|may repeat) the current period .* add renamed_from = "{PREDECESSOR}"'
        return any(re.search(advice, text) for text in (str(preview.error), *preview.warnings))

    def _check_revival(self, before, outcome):
        """Require the deployment that brings back a pruned schedule to name an occurrence that it missed."""
        if before.pruned_s is None or before.pause:
            return
        if self.listing.now_s > self._cluster.now_s() + 1:
            return  # the clock is behind, so cluster time stands still and nothing falls due
        due_s = before.pruned_s + 1 + before.timetable.until_next_s(before.pruned_s + 1)
        is_revived = any(
            each["outcome"] == "revived" and SCHEDULE in each["name"] for each in outcome.value["schedules"]
        )
        is_named = any(interfaces.MISSED in each for each in outcome.warnings)
        has_missed = is_revived and due_s < self._cluster.now_s() - 1
        self._oracle.require(is_named or not has_missed, f"rule 4: a revival hid a missed run: {timestamp(due_s)}")

    def _with_set(self, command):
        return f"{command} --set {self.project.set_name}" if self.project.set_name else command

    async def _listed_s(self, name):
        listed = await announcements.listed_times(self._cluster, NAMESPACE, name, 2)
        return tuple(int(each.timestamp()) for each in listed)

    async def _defined(self, release, **changes):
        intent = self._oracle.intent
        names = intent.names | {release.name}
        listed_s = intent.listed_s if intent.timetable == release.timetable else await self._listed_s(release.name)
        # In this order, a revival at another time does not look like the retiming of a live schedule.
        self._oracle.ask(call=release.call, timetable=release.timetable, listed_s=listed_s, required=release.required)
        self._oracle.ask(name=release.name, names=names, is_defined=True, pruned_s=None, **changes)
        self._oracle.ask(idempotent=self.project.idempotent)

    async def apply(self):
        """Deploy the schedule unchanged, which brings it back if it was removed."""
        await self._deploy(self.project.latest)

    async def edit(self):
        await self._deploy(self.project.edited())

    async def declare(self, idempotent):
        self.project.is_retargeted |= self.project.idempotent != idempotent
        self.project.idempotent = idempotent
        await self.apply()

    async def add_once(self):
        """Limit a daily schedule to one run a day."""
        self.project.policies = self.project.policies | {"once": {"id": SCHEDULE, "per": "day"}}
        await self.apply()

    async def toggle_required(self):
        latest = self.project.latest
        await self._deploy(replace(latest, required=() if latest.required else (SCHEDULE, DEPENDANT)))

    async def rename(self):
        await self._deploy(self.project.renamed())

    async def rename_without_pruning(self):
        """Change only the name, and add `renamed_from` if the product names the old schedule as a copy."""
        project, intent = self.project, self._oracle.intent
        if any(getattr(intent, each) and not getattr(project, each) for each in _OTHER_SCHEDULES):
            return  # a restore has brought back a schedule that only pruning removes
        release = project.renamed()
        if "max_runs" in project.policies:
            # Once those are used up, the old schedule is no copy, and a new name asks for a new series of runs.
            release = replace(release, renamed_from=intent.name)
        elif not self._oracle.forbids_repeat(project.idempotent):  # such work gets only a note, which the dry run shows
            preview = await self._apply(self._with_set("apply --dry-run"), project.declarations(release), ALERTS)
            release = _with_advised_rename(release, "\n".join(preview.output))
        outcome = await self._deploy(release, "apply")
        if (advised := _with_advised_rename(release, str(outcome.error))) != release:
            await self._deploy(advised, "apply")

    async def rename_and_edit(self):
        await self._deploy(replace(self.project.renamed(), call=self.project.edited().call))

    async def retime(self, minutes):
        """Move the schedule's time to the start of the first of these minutes, counted from now, that is a change."""
        latest = self.project.latest
        moved = (latest.timetable.moved_to(self._cluster.now_s() + 60 * each) for each in minutes)
        await self._deploy(replace(latest, timetable=next(each for each in moved if each != latest.timetable)))

    async def change_zone(self):
        latest = self.project.latest
        await self._deploy(replace(latest, timetable=latest.timetable.in_other_zone()))

    async def change_namespace(self):
        """Deploy the schedule in another namespace. Give up if that is refused, and delete the new one after a warning."""
        intent = self._oracle.intent
        if not intent.is_defined or intent.is_made_at_run_time:
            return  # the deployment would be its only source
        release, moved = Release(intent.name, intent.call, timetable=intent.timetable), f"store/{intent.name}"
        deployed = copy(self.project)
        if Precaution.MOVE_THE_DEPLOYED_TARGET in self._scenario.precautions:
            deployed.idempotent = intent.idempotent  # it is part of the target, and a restore may have taken it back
        declarations = {moved: deployed.declarations(release)[self._schedule]}
        command = "apply --prune --yes"
        is_edited_list = intent.timetable.listed and self.project.is_retargeted
        if is_edited_list and Precaution.MOVE_AN_EDITED_LIST_STRICTLY in self._scenario.precautions:
            # A past time with another target is new work. It is due at once, so deleting its schedule comes too late.
            command += " --strict"
        if (await self._apply(self._with_set(command), declarations, {})).has_warned:
            await self._command("delete", moved)

    async def reuse_name(self):
        """Apply an unrelated schedule from another file or module under a former name, and delete it if it is new."""
        intent = self._oracle.intent
        if former := sorted(intent.names - {intent.name}):
            name = f"{NAMESPACE}/{former[0]}"
            declarations = {name: self.project.settings("cleanup") | {"manual": True}}
            outcome = await self._apply("apply", declarations, {}, is_other_source=True)
            if outcome.succeeded and outcome.value["schedules"][0]["outcome"] == "created":
                await self._command("delete", name)

    async def replace_predecessor(self):
        self.project.has_predecessor, self.project.has_dependant = False, True
        await self.apply()

    async def deploy_tenant(self):
        """Deploy a chain in another namespace, whose dependant has the target of the project's. It is never due."""
        declarations = {
            "tenant/import": self.project.settings("import") | {"cron": "0 0 29 2 *"},
            "tenant/confirm": self.project.settings(DEPENDANT) | {"after": "import"},
        }
        outcome = await self._apply("apply --set tenant", declarations, {})
        assert outcome.succeeded, outcome

    async def add_dependant(self):
        self.project.has_dependant = True
        await self.apply()

    async def add_check(self):
        """Make the dependant, if there is one, follow the schedule through a new one."""
        self.project.has_check = self.project.has_dependant
        await self.apply()

    async def deploy_webhook(self):
        schedule = WEBHOOK["schedule"][0] | self._required
        if (await self._command("apply -f", self.project.write_file(WEBHOOK | {"schedule": [schedule]}))).succeeded:
            self._oracle.ask(has_required_webhook=self._required["required"])

    async def prune(self):
        await self._deploy(Release(None))

    async def roll_back(self):
        await self._deploy(self.project.previous)

    async def deploy_others(self):
        """Deploy and prune another service in the same namespace, and a staging copy."""
        for command, name in (("--set billing", f"{NAMESPACE}/invoice"), ("", "staging/preview")):
            declarations = {name: self.project.settings(name) | {"manual": True}}
            if (await self._apply(f"apply --prune --yes {command}", declarations, {})).succeeded:
                self._oracle.ask(kept=self._oracle.intent.kept | {name.partition("/")[2]})

    async def put_schedule(self):
        """Edit the schedule at run time."""
        release = replace(self.project.edited(), name=self._oracle.intent.name, renamed_from=None)
        settings = self.project.declarations(release)[self._schedule]
        self.named.add(self._schedule)
        if release.required:
            await self._scenario.subscribe()
        # A schedule that a deployment owns stays its own.
        has_no_owner = self._oracle.intent.is_made_at_run_time or not self._oracle.intent.is_defined
        if (await self._call("put_schedule", self._schedule, **settings)).succeeded:
            # The dependant keeps its setting.
            required = {*release.required} - {DEPENDANT} | {*self._oracle.intent.required} - {SCHEDULE}
            await self._defined(replace(release, required=tuple(sorted(required))), is_made_at_run_time=has_no_owner)

    async def delete(self):
        if (outcome := await self._change("delete", "delete", self._schedule)).succeeded:
            self._oracle.required.check_stop_is_named(self._oracle.intent, outcome.notes)
            await self._stop_planning(is_defined=False, pause=None, pruned_s=None)

    # Schedules.

    async def pause(self, **options):
        if (outcome := await self._change("disable", "pause", self._schedule, **options)).succeeded:
            self._oracle.required.check_stop_is_named(self._oracle.intent, outcome.notes)
            await self._stop_planning(pause="held" if options else self._oracle.intent.pause or "paused")

    async def resume(self, **options):
        if (await self._change("enable", "resume", self._schedule, **options)).succeeded:
            self._oracle.ask(pause=None)
            self._oracle.required.resumed(catches_up=bool(options))

    async def pause_dependant(self):
        if (await self._change("disable", "pause", _DEPENDANT)).succeeded:
            self._oracle.ask(is_dependant_paused=True)

    async def resume_dependant(self):
        """Resume the dependant, and run the backfill that this reports. It must queue all that it was reported for."""
        outcome = await self._change("enable", "resume", _DEPENDANT)
        if not outcome.succeeded:
            return
        self._oracle.ask(is_dependant_paused=False)
        if skipped := interfaces.as_json(outcome.value).get("skipped"):
            span = ("--from", skipped["from"], "--to", skipped["to"])
            replay = await self._command("backfill", _DEPENDANT, *span)
            runs = {each["run_id"]: each for each in await list_runs(self._cluster)}
            for run_id in replay.value["runs"] if replay.succeeded else ():
                self._oracle.requested("backfill", work_of(runs[run_id]))
            reasons = {each["why"] for each in replay.value["left"]} if replay.succeeded else set()
            self._oracle.require("disabled" not in reasons, "rule 3: a backfill omitted what a pause left out")

    async def trigger(self):
        outcome = await self._change("trigger", "trigger", self._schedule)
        if outcome.succeeded and (run := interfaces.as_json(outcome.value))["state"] != "Skipped":
            self._oracle.requested("trigger", f"{SCHEDULE} {run['run_id']}")
        if outcome.succeeded:
            self._oracle.periods.triggered(f"{SCHEDULE} {run['run_id']}")

    def _span(self):
        """Return the options that select the plan's occurrences, or the last few if the clock has jumped."""
        now_s = self._cluster.now_s()
        return "--from", timestamp(max(self._scenario.began_s, now_s - 3 * PERIOD_S)), "--to", timestamp(now_s)

    async def backfill_webhook(self):
        await self._command("backfill", f"{WEBHOOK_NAMESPACE}/sync", *self._span())

    async def backfill(self, override=None, schedule=None):
        schedule, span, flags = schedule or self._schedule, self._span(), [override] if override else []
        alive = {each.work for each in self._oracle.launches() if each.known == ALIVE}
        if self.uses_python:
            since, until = map(datetime.fromisoformat, span[1::2])
            options = dict.fromkeys(["include_skipped", *flags], True)
            outcome = await self._call("backfill", schedule, since=since, until=until, **options)
        else:
            outcome = await self._command(
                "backfill --include-skipped", schedule, *span, *(f"--{each}" for each in flags)
            )
        runs = {each["run_id"]: each for each in await list_runs(self._cluster)}
        for run_id in interfaces.as_json(outcome.value)["runs"] if outcome.succeeded else ():
            work = work_of(runs[run_id])
            self._oracle.require(work not in alive, f"rule 3: `backfill` queued a job that is known to be live: {work}")
            self._oracle.requested("backfill", work, _OVERRIDES.get(override, ()))
            if override:
                self._oracle.waive_pruned_successes(work)

    # One-off jobs.

    async def submit(self, job_id=None, delay_s=None):
        if job_id is None:
            self._jobs += 1
            job_id = f"order-{self._jobs}"
        work, sent_s = f"job:{job_id}", self._cluster.clock.mono_s()
        settings = self.project.settings(work) | self._required
        outcome = await self._call("submit", namespace=NAMESPACE, id=job_id, delay=delay_s, **settings)
        if outcome.succeeded and outcome.value.created:
            self._oracle.requested("submit", work)
            self._oracle.due_s[work] = sent_s + (delay_s or 0)

    async def submit_many(self):
        """Submit the first job again, in one batch with a new one."""
        self._jobs += 1
        settings = {each: self.project.settings(f"job:{each}") for each in (JOB, f"order-{self._jobs}")}
        jobs = {job_id: fencepost.NewJob(each.pop("task"), args=each.pop("args")) for job_id, each in settings.items()}
        outcome = await self._call("submit_many", jobs, namespace=NAMESPACE, **settings[JOB] | self._required)
        submitted = outcome.error.jobs if isinstance(outcome.error, fencepost.BatchError) else outcome.value or {}
        for job_id, job in submitted.items():
            if job.created:
                self._oracle.requested("submit_many", f"job:{job_id}")

    async def submit_webhook(self):
        """Submit a webhook with a short retention, whose receiver rejects it until its deadline."""
        await self._command("apply -f", self.project.write_file({"endpoint": WEBHOOK["endpoint"]}))
        body = {"token": WEBHOOK_JOB, "script": ["rejects", "quick"]}
        options = {"body": body, "retention": 30, "retry": {"attempts": 1}, **self._required}
        job_id = WEBHOOK_JOB.removeprefix("job:")
        if (await self._call("submit_webhook", "bank", namespace=WEBHOOK_NAMESPACE, id=job_id, **options)).succeeded:
            self._oracle.requested("submit_webhook", WEBHOOK_JOB)

    async def reschedule(self):
        job, sent_s = f"{NAMESPACE}/{JOB}", self._cluster.clock.mono_s()
        if self.uses_python:
            outcome = await self._call("reschedule", job=job, delay=POSTPONE_S)
        else:
            outcome = await self._command("job reschedule", job, "--at", f"{POSTPONE_S}s")
        if outcome.succeeded:
            self._oracle.due_s[f"job:{JOB}"] = sent_s + POSTPONE_S

    # Cancellations and reruns.

    async def cancel(self):
        """Cancel each unfinished job by its name, and each other run by its ID."""
        for row in self.listing.in_state(*UNFINISHED):
            if not (work := work_of(row)).startswith("job:"):
                outcome = await self._change("cancel", "cancel", row["run_id"])
            elif self.uses_python:
                outcome = await self._call("cancel", job=f"{NAMESPACE}/{work.removeprefix('job:')}")
            else:
                outcome = await self._command("job cancel", f"{NAMESPACE}/{work.removeprefix('job:')}")
            self._oracle.cancelled([work] if outcome.succeeded else [])

    async def cancel_stranded_reruns(self):
        """Cancel the reruns of a removed task. A restored run may have had a permit, so it follows no edit."""
        for row in (await self._cluster.get("/v1/runs", state="Pending", task=self.project.first_task))[1]:
            if any(each["state"] == "Quiesced" for each in row["attempts"]):
                await self._change("cancel", "cancel", row["run_id"])
                self._oracle.cancelled([work_of(row)])

    async def rerun(self, **options):
        overrides = {UNKNOWN}.union(*(_OVERRIDES[each] for each in options))
        for row in self.listing.runs:
            if (await self._change("rerun", "rerun", row["run_id"], **options)).succeeded:
                self._oracle.requested("rerun", work_of(row), overrides)
                if "current" in options:
                    self._oracle.requested_current(work_of(row))

    async def retry_now(self):
        """End the waits of retries, the first by its run's ID and the others in bulk. That requests no further launch."""
        for row in self.listing.in_state("Pending")[:1]:
            if row["run_id"]:
                await self._command("rerun --state Pending", row["run_id"])
        await self._command(f"rerun --state Pending --namespace {NAMESPACE}")

    async def _bulk(self, action, words, options):
        """Return whether a bulk action reported success, and the works that it changed."""
        if self.uses_python:
            outcome = await self._call(f"{action}_many", namespace=NAMESPACE, **options)
            changed = interfaces.as_json(outcome.value.changed) if outcome.succeeded else []
            succeeded = outcome.succeeded and all(each.refusal.code == "permanent" for each in outcome.value.left)
        else:
            outcome = await self._command(f"{action} --namespace {NAMESPACE} {words}")
            changed, succeeded = outcome.value or [], outcome.succeeded
        works = {each["run_id"]: work_of(each) for each in await list_runs(self._cluster)}
        return succeeded, {works.get(each["run_id"]) or f"job:{each['job'].partition('/')[2]}" for each in changed}

    async def cancel_all(self, *, pending=False):
        states = ("Scheduled", "Pending") if pending else ("Scheduled", "Pending", "Active")
        succeeded, changed = await self._bulk("cancel", "--pending" * pending, {"state": states} if pending else {})
        matches = set(map(work_of, self.listing.in_state(*states) if succeeded else ()))
        if pending:  # a worker may have claimed a listed run before the command arrived
            matches -= {work_of(each) for each in await list_runs(self._cluster) if each["state"] == "Active"}
        self._oracle.cancelled(changed | matches)

    async def cancel_schedule(self):
        """Cancel the schedule's runs, including those from before a rename."""
        succeeded, changed = await self._bulk("cancel", f"--schedule {self._schedule}", {"schedule": self._schedule})
        matches = map(work_of, self.listing.in_state("Pending", "Active") if succeeded else ())
        self._oracle.cancelled(changed | {each for each in matches if each.startswith(SCHEDULE)})

    async def rerun_all(self, state=None):
        since = datetime.fromtimestamp(self._cluster.now_s(), UTC) - timedelta(days=30)
        words, options = (f"--state {state}", {"state": state}) if state else ("", {})
        if self.project.idempotent is None:  # otherwise most plans would rerun nothing in bulk
            words, options = f"{words} --may-have-run", options | {"may_have_run": True}
        succeeded, changed = await self._bulk("rerun", f"--ended-since 30d {words}", options | {"ended_since": since})
        for work in changed:
            self._oracle.requested("rerun --namespace", work, {UNKNOWN} if state else ())
        self._oracle.requested_together(changed)
        last = {each.work: (each.execution.behaviour, each.execution.end) for each in self._oracle.launches()}
        # A bulk rerun passes over work that may have had an effect, unless it is idempotent.
        passed_over = {each.work for each in self._oracle.launches() if self._oracle.may_be_under_false(each)}
        for work in map(work_of, self.listing.in_state(state or "Failed")):
            is_permanent = last.get(work) == ("fails permanently", "failed") and not state
            is_left = succeeded and not is_permanent and work not in changed and work not in self._oracle.resolved
            is_left = is_left and work not in passed_over
            self._oracle.require(not is_left, f"rule 3: a bulk rerun succeeded, but left a match: {work}")
            self._oracle.require(not (is_permanent and work in changed), f"rule 3: reran a PermanentError: {work}")

    # Resolutions and outstanding work.

    async def resolve(self, decision):
        await self.resolver.resolve_each(decision)

    async def resolve_all(self):
        await self.resolver.resolve_all("not_needed")

    async def resolve_range(self, decision):
        await self.resolver.resolve_range(decision, *self._span()[1::2])

    async def resolve_today(self):
        await self.resolver.resolve_day("done", datetime.fromtimestamp(self._cluster.now_s(), UTC).date())

    async def undo_resolutions(self):
        await self.resolve("undo")
        await self.resolve_range("undo")

    async def resolve_as_printed(self):
        await self.resolver.resolve_as_printed()

    async def run_as_printed(self):
        await self.resolver.run_as_printed()

    async def read_advice(self):
        await self.paster.read(self._span())

    async def paste_as_printed(self):
        await self.paster.paste(self._span())

    # Recovery.

    async def attest(self, by=None):
        """Attest all that is listed, whether or not it has stopped: each attempt, or by host or incarnation."""
        rows = (await self._cluster.get("/v1/unknown"))[1]
        selectors = {}
        for row in rows:
            words = {
                None: (row["run_id"], row["attempt"], "--row-revision", row["row_revision"]),
                "host": ("--host", row["host"]),
                "worker": ("--worker", row["worker"], "--incarnation", row["incarnation"]),
            }[by]
            selectors.setdefault(words, []).append(row["run_id"])
        for words, run_ids in selectors.items():
            if None not in words and (await self._command("attest", *words, *_STATEMENT)).succeeded:
                for run_id in run_ids:
                    self._oracle.attested(run_id)

    async def attest_restored(self):
        """Attest all restored runs, whether or not they have stopped. The oracle expects no launch from that."""
        before = {row["run_id"] for row in (await self._cluster.get("/v1/unknown"))[1]}
        await self._command("attest --restored", *_STATEMENT)
        for row in await list_runs(self._cluster):
            if row["run_id"] in before and row["state"] == "Quiesced":
                self._oracle.attested(row["run_id"])

    async def rerun_restored(self):
        """Paste the rerun that the owner offers. It consents to repeating only work that was declared idempotent."""
        code, restored = await self._cluster.get("/v1/restored")
        if code == 200 and (command := restored["summary"]["command"]):
            line = command.removeprefix("fencepost ")
            works = {row["run_id"]: work_of(row) for row in await list_runs(self._cluster)}
            for result in (await self._command(line)).value or ():
                work = works[result["run_id"]]
                declared = [each.execution.declared for each in self._oracle.launches() if each.work == work]
                self._oracle.require(all(declared[-1:]), f"rule 1: rerun --restored selected harmful work: {work}")
                self._oracle.requested("rerun --restored", work, {UNKNOWN, RESTORED})

    async def drain(self):
        if (await self._command("drain w1")).succeeded:
            active = [each for each in await list_runs(self._cluster) if each["state"] == "Active"]
            self._oracle.ask(drained=frozenset(each["run_id"] for each in active))

    async def undrain(self):
        if (await self._command("undrain w1")).succeeded:
            self._oracle.ask(drained=None)

    async def freeze(self, command="freeze"):
        if (await self._command(command)).succeeded:
            self._oracle.ask(is_frozen=command == "freeze")

    async def restore(self, backup):
        self.named = None
        await self._scenario.restore(backup)

    async def accept_clock(self):
        """Step the clock two hours forward, as a suspend does, and accept that."""
        await self._scenario.step_clock(7_200)
        await self._command("clock accept")

    async def rewind_clock(self):
        """Rewind. Unless the clock is or was wrong, the voter first runs briefly with one that is."""
        self.named = None
        if not await self._scenario.is_clock_behind():
            await self._scenario.correct_clock()
        if (await self._command("clock rewind")).succeeded:
            if self._oracle.intent.listed_s and self._oracle.intent.is_defined:
                self._oracle.ask(listed_s=await self._listed_s(self._oracle.intent.name))
            self._oracle.required.rewound()
            if self._oracle.intent.pruned_s is not None:
                self._oracle.ask(pruned_s=self._cluster.now_s())  # occurrences fall due again only from now on
            await asyncio.sleep(0.1)
            self._oracle.require(
                not await self._scenario.is_clock_behind(), "rule 3: the clock is behind after a rewind"
            )


AFTER_RESTORE = {"attest --restored": Operator.attest_restored, "rerun --restored": Operator.rerun_restored}
"""These do nothing in most plans, so they are not drawn; they end each plan of the bank that has a restore."""
UNDER_ONCE = {"resolve --period": Operator.resolve_today}
"""These are refused unless the schedule has `once`, so they are not drawn. Careless plans combine them with edits."""
ACTIONS = {
    "apply": Operator.apply,
    "edit": Operator.edit,
    "rename": Operator.rename,
    "rename without pruning": Operator.rename_without_pruning,
    "rename and edit": Operator.rename_and_edit,
    "retime later": partial(Operator.retime, minutes=(1, 2)),
    "retime earlier": partial(Operator.retime, minutes=(0, -1)),
    "change the zone": Operator.change_zone,
    "change the namespace": Operator.change_namespace,
    "reuse a name": Operator.reuse_name,
    "add a check": Operator.add_check,
    "deploy a webhook": Operator.deploy_webhook,
    "deploy others": Operator.deploy_others,
    "put_schedule": Operator.put_schedule,
    "prune": Operator.prune,
    "roll back": Operator.roll_back,
    "delete": Operator.delete,
    "pause": Operator.pause,
    "pause --hold": partial(Operator.pause, hold=True),
    "resume": Operator.resume,
    "resume --catch-up": partial(Operator.resume, catch_up=True),
    "pause the dependant": Operator.pause_dependant,
    "resume the dependant": Operator.resume_dependant,
    "trigger": Operator.trigger,
    "backfill": Operator.backfill,
    "backfill --force": partial(Operator.backfill, override="force"),
    "backfill --succeeded": partial(Operator.backfill, override="succeeded"),
    "backfill the dependant --force": partial(Operator.backfill, override="force", schedule=_DEPENDANT),
    "backfill the webhook": Operator.backfill_webhook,
    "submit": Operator.submit,
    "submit again": partial(Operator.submit, job_id=JOB),
    "submit_many": Operator.submit_many,
    "reschedule": Operator.reschedule,
    "cancel": Operator.cancel,
    "cancel all": Operator.cancel_all,
    "cancel all --pending": partial(Operator.cancel_all, pending=True),
    "cancel --schedule": Operator.cancel_schedule,
    "rerun": Operator.rerun,
    "rerun --succeeded": partial(Operator.rerun, succeeded=True),
    "rerun --force": partial(Operator.rerun, force=True),
    "rerun --current": partial(Operator.rerun, current=True),
    "rerun all": Operator.rerun_all,
    "rerun all --state Quiesced": partial(Operator.rerun_all, state="Quiesced"),
    "rerun --state Pending": Operator.retry_now,
    "toggle required": Operator.toggle_required,
    "resolve --done": partial(Operator.resolve, decision="done"),
    "resolve all --not-needed": Operator.resolve_all,
    "resolve a range": partial(Operator.resolve_range, decision="done"),
    **UNDER_ONCE,
    "resolve --undo": Operator.undo_resolutions,
    "resolve as printed": Operator.resolve_as_printed,
    "run as printed": Operator.run_as_printed,
    "paste as printed": Operator.paste_as_printed,
    "attest": Operator.attest,
    "attest --host": partial(Operator.attest, by="host"),
    "attest --worker": partial(Operator.attest, by="worker"),
    "drain": Operator.drain,
    "undrain": Operator.undrain,
    "freeze": Operator.freeze,
    "unfreeze": partial(Operator.freeze, command="unfreeze"),
    "restore": partial(Operator.restore, backup="recent"),
    "restore an old backup": partial(Operator.restore, backup="old"),
    **AFTER_RESTORE,
    "clock accept": Operator.accept_clock,
    "clock rewind": Operator.rewind_clock,
}
