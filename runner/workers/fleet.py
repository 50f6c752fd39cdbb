"""Explains why the connected workers cannot start a target. Every warning, status line and alert about that uses this."""

from collections.abc import Collection, Hashable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from msgspec import UNSET, structs

from fencepost.models.definitions import RetryBody, ScheduleBody
from fencepost.models.jobs import JobBody
from fencepost.models.status.cluster import ALLOW_POOL_HINT, SERVE_POOL_HINT, UNLIST_POOLS_HINT
from fencepost.models.wording import printable
from fencepost.runner.checkpoint.limits import DEFAULT_POOL
from fencepost.runner.ids import is_worker_listed
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.reported_settings import REQUIRED, IsReported, PoolOf
from fencepost.runner.workers.task_fit import TargetProblem, diagnose_task_call
from fencepost.runner.workers.worker_groups import distinct_among
from fencepost.worker.protocol import Target, TaskTarget
from fencepost.worker.protocol.kinds import kind_of, required_capability, user_of
from fencepost.worker.protocol.targets import PIPEFAIL_EXTENSION, UNPRIVILEGED, extensions_of
from fencepost.worker.protocol.task_form import TaskForm
from fencepost.worker.task_policy import NOT_REQUIRED

_MAX_LISTED: Final = 5
_SET_IN_JOB: Final = "set them in the job, or submit it from Python with `fencepost.call`"
_SET_IN_SCHEDULE: Final = "set them in the schedule, or import the task (`--tasks MODULE`)"


class Fleet:
    """The connected workers at one moment. Targets with the same requirements are checked only once."""

    def __init__(
        self,
        connected: Collection[Contact],
        drained: Collection[str] = (),
        *,
        complete: bool = True,
        polls_due_in_s: float = 0.0,
        is_reported: IsReported = lambda *_: False,
        pool_of: PoolOf = lambda *_: None,
    ) -> None:
        """Unless `complete`, some workers may not have polled yet, and only rejected arguments are reported.

        `polls_due_in_s` is how much longer a new owner waits before it takes a silent worker for lost.
        `is_reported` and `pool_of` also know the settings of workers that have left.
        """
        self.is_reported, self._pool_of = is_reported, pool_of
        self.complete = complete
        self.polls_due_in_s = polls_due_in_s
        self._connected, self._distinct, self._drained = connected, distinct_among(connected), drained
        self._problems: dict[Hashable, TargetProblem | None] = {}
        self._with_choices: dict[str, set[str]] = {}
        self._defaults: dict[tuple[str, str, str], set[str]] = {}

    def diagnose(self, target: Target | None, pool: str, namespace: str) -> TargetProblem | None:
        """Return why some or all workers cannot run a target, or None. Without a target, check only the pool."""
        if isinstance(target, TaskTarget) and (declared := self._pool_of(target.task, pool, namespace)) is not None:
            if not declared.is_defined:
                message = f"task {target.task} declares the pool {declared.name}, which does not exist: add a [[pool]]"
                return TargetProblem("pool", declared.name, message)
            pool = declared.name
        used = frozenset[str]() if target is None else extensions_of(target)
        key: tuple[Hashable, ...] = (pool, namespace, used, *(() if target is None else self._requirements(target)))
        if key not in self._problems:
            problem = self._diagnose_among(self._distinct, target, used, pool, namespace)
            if problem is not None and self._distinct is not self._connected:  # others may not be drained, or be named
                problem = self._diagnose_among(self._connected, target, used, pool, namespace)
            self._problems[key] = problem if self.complete or (problem is not None and problem.refused) else None
        return self._problems[key]

    def _diagnose_among(
        self, workers: Collection[Contact], target: Target | None, used: frozenset[str], pool: str, namespace: str
    ) -> TargetProblem | None:
        serving = [each for each in workers if each.serves_scope(pool, namespace)]
        if pool == DEFAULT_POOL and (unnamed := _diagnose_unnamed_pool(target, namespace, workers, serving)):
            return unnamed
        # An application's embedded workers come and go with it, so the task is the better clue while none is up.
        names_task = isinstance(target, TaskTarget) and (serving or not workers)
        problem = None if names_task else self._diagnose_pool(pool, namespace, serving)
        if problem is not None or target is None:
            return problem
        return self._diagnose_target(target, used, serving)

    def worker_names(self) -> list[str]:
        return [each.worker for each in self._connected]

    def running_run_ids(self) -> set[str]:
        """Return the runs whose work a worker observes, including those that the cluster has no record of."""
        rows = (row for each in self._connected for row in each.held.values())
        return {row.run_id for row in rows if row.observable and row.phase != "ended"}

    def has_listed_all(self) -> bool:
        """Return whether every running worker has had time to poll, and has listed all of its attempts."""
        return self.complete and all(each.complete for each in self._connected)

    def task_forms(self, task: str, pool: str, namespace: str) -> set[TaskForm]:
        """Return the versions of a task that the workers of a pool and namespace have."""
        return {
            each.tasks[task] for each in self._distinct if task in each.tasks and each.serves_scope(pool, namespace)
        }

    def text_bytes_parameters(self, task: str, pool: str, namespace: str) -> set[str] | None:
        """Return the parameters whose bytes some worker reads from UTF-8 instead of Base64; None if none has the task."""
        forms = self.task_forms(task, pool, namespace)
        return {each.name for form in forms for each in form.parameters if each.text_bytes is True} if forms else None

    def in_task_pool(self, spec: ScheduleSpec) -> ScheduleSpec:
        """Return a job in the pool that workers have reported for its task, unless it names one itself."""
        declared = self._pool_of(required_capability(spec.target), spec.pool, spec.namespace)
        return spec if declared is None else structs.replace(spec, pool=declared.name)

    def requires(self, spec: ScheduleSpec) -> bool:
        """Return whether a worker has reported that the task of a job or schedule declares `required=True`."""
        if not isinstance(spec.target, TaskTarget):
            return False
        scope = spec.target.task, spec.pool, spec.namespace
        return self.is_reported(REQUIRED, *scope) or REQUIRED in self._task_defaults(*scope)

    def describe_missed_defaults(self, call: TaskTarget, body: JobBody | ScheduleBody) -> str | None:
        """Return a warning if a job or schedule lacks a default of its task: its author had not imported the task.

        `required=True`, `idempotent=False` and `pool` apply anyway (`reported_settings`).
        """
        retry, pool, namespace = body.retry, body.pool, body.namespace
        given = {"retry": retry.attempts, "timeout": call.timeout_ms, "on_unknown": body.on_unknown}
        unset = [name for name, value in given.items() if value is None]
        unset += [name for name in ("required", "idempotent") if getattr(body, name) is UNSET]
        if body.required_within_s is not UNSET and "required" in unset:
            unset.remove("required")  # the limit implies it
        if body.required is not False and body.required_within_s is UNSET:
            unset.append("required_within")
        if not unset:
            return None
        declared = self._task_defaults(call.task, pool, namespace) - (set() if retry == RetryBody() else {"retry"})
        if REQUIRED in declared:
            declared.remove(REQUIRED)
        elif NOT_REQUIRED in declared:
            declared.add(REQUIRED)
        missed = ", ".join(name for name in unset if name in declared)
        if not missed:
            return None
        return (
            f"task {call.task} is called by name, so these of its settings are ignored: {missed};"
            f" {_SET_IN_JOB if isinstance(body, JobBody) else _SET_IN_SCHEDULE}"
        )

    def _task_defaults(self, task: str, pool: str, namespace: str) -> set[str]:
        key = (task, pool, namespace)
        if key not in self._defaults:
            forms = self.task_forms(task, pool, namespace)
            self._defaults[key] = {name for form in forms for name in form.defaults or ()}
        return self._defaults[key]

    def _requirements(self, target: Target) -> Iterator[Hashable]:
        """Yield everything about a target, except its extensions, on which its diagnosis depends."""
        yield from (kind_of(target), user_of(target))
        if isinstance(target, TaskTarget):
            yield from (target.task, target.base64_args)
            with_choices = self._parameters_with_choices(target.task)
            for name, each in target.args.items():
                yield name, repr(each) if name in with_choices else type(each).__name__

    def _parameters_with_choices(self, task: str) -> set[str]:
        if task not in self._with_choices:
            forms = {each.tasks[task] for each in self._distinct if task in each.tasks}
            self._with_choices[task] = {
                one.name for form in forms for one in form.parameters if one.choices is not None
            }
        return self._with_choices[task]

    def _undrained(self, workers: Sequence[Contact]) -> list[Contact]:
        return [each for each in workers if not is_worker_listed(each.worker, self._drained)]

    def _diagnose_pool(self, pool: str, namespace: str, serving: Sequence[Contact]) -> TargetProblem | None:
        scope = f"pool {pool} for namespace {namespace}"
        if self._undrained(serving):
            return None
        in_namespace = [each for each in self._connected if each.namespaces is None or namespace in each.namespaces]
        if serving:
            message = f"all workers serving {scope} are drained: {_names(serving)}; run `fencepost undrain`"
        elif denied := [each for each in in_namespace if pool in each.denied_pools]:
            message = (
                f"pool {pool} is listed by {_names(denied)}, whose credential does not allow it: {ALLOW_POOL_HINT}"
            )
        elif omitting := [each for each in in_namespace if pool in each.omitted_pools]:
            message = f"worker {omitting[0].worker} may serve pool {pool} but does not list it: {UNLIST_POOLS_HINT}"
        else:
            fix = SERVE_POOL_HINT if self._connected else "wait if one is starting"
            message = f"no connected worker serves {scope}: start one that does, or {fix}"
        return TargetProblem("pool", pool, message)

    def _diagnose_target(
        self, target: Target, used: frozenset[str], serving: Sequence[Contact]
    ) -> TargetProblem | None:
        """Narrow the workers by one requirement after another, and report the first that leaves none."""
        kind, user = kind_of(target), user_of(target)
        available = [each for each in serving if not each.takes_nothing]  # not shutting down or out of disk space
        problem = diagnose_task_call(target, available, self._drained) if isinstance(target, TaskTarget) else None
        if problem is not None and problem.waits:
            return _explain_missing_task(problem, serving) if problem.cause == "task" else problem
        capable = [each for each in serving if each.supports(kind, required_capability(target))]
        if not capable:
            reason = _platform_reason(serving) if kind == "command" else None
            return TargetProblem("kind", kind, reason or f"no connected worker of its pool has {kind} in `serves`")
        allowed = [each for each in capable if each.may_allow(user)]
        if user is not None and not allowed:
            fix = "run `fencepost worker allow-users USER` on a worker's host, or add it to `users` in worker.toml"
            name = printable(user)
            if user == UNPRIVILEGED:
                name = user
                fix = "it needs a worker of 0.13.0 or later that is not root or has `default_user`; to allow root, remove command.user"
            return TargetProblem("user", name, f"no connected worker allows the user {name}: {fix}")
        undrained = self._undrained(allowed)
        if not undrained:
            return TargetProblem("drained", kind, f"all eligible workers are drained: {_names(allowed)}")
        if not any(used <= each.extensions for each in undrained):
            missing, name = ", ".join(sorted(used - undrained[0].extensions)), undrained[0].worker
            message = f"no available worker supports {missing}: upgrade Fencepost on worker {name}"
            if missing == PIPEFAIL_EXTENSION:
                fix = f"worker {name} needs Fencepost 0.13.0 or later, and bash on its PATH when it starts"
                message = f"no available worker can run a pipeline with pipefail: {fix}"
            return TargetProblem("version", kind, message)
        return problem


def _diagnose_unnamed_pool(
    target: Target | None, namespace: str, workers: Collection[Contact], serving: Sequence[Contact]
) -> TargetProblem | None:
    """Report a task with a pool whose workers cannot route work from the default pool, because none serves that."""
    if not isinstance(target, TaskTarget) or any(target.task in each.tasks for each in serving):
        return None
    for each in workers:
        if (form := each.tasks.get(target.task)) and form.pool and each.serves_scope(form.pool, namespace):
            fix = f"name the pool {printable(form.pool)} in the job or schedule, or import the task there"
            return TargetProblem(
                "task", target.task, f"no worker of the default pool has the task {target.task}: {fix}"
            )
    return None


def _explain_missing_task(problem: TargetProblem, serving: Sequence[Contact]) -> TargetProblem:
    """Give the reason, if some worker has imported the task although no available one offers it."""
    if stopped := [each for each in serving if problem.subject in each.tasks]:
        message = f"the workers that have the task {problem.subject} accept no work: {_names(stopped)}"
        return replace(problem, message=message)
    for each in serving:
        if (loop := each.blocked_loop) is not None and problem.subject in loop.tasks:
            blocker = f"the task {printable(loop.blocker)}" if loop.blocker else "other code"
            message = f"{blocker} blocks the event loop of worker {each.worker}, which the task {problem.subject} needs"
            return replace(problem, message=message)
    return replace(problem, message=_platform_reason(serving, task=problem.subject) or problem.message)


def _platform_reason(workers: Sequence[Contact], task: str | None = None) -> str | None:
    """Explain that a worker's operating system cannot run commands, or else `task`; None if no worker reports that."""
    for each in workers:
        if each.left_out is not None and (task is None or task in each.left_out.tasks):
            work = "commands need" if task is None else f"the isolated task {task} needs"
            return f"{work} Linux, and worker {each.worker} runs on {printable(each.left_out.system)}"
    return None


def _names(workers: Sequence[Contact]) -> str:
    return ", ".join(each.worker for each in workers[:_MAX_LISTED])
