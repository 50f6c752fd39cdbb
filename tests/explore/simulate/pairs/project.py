"""The application that pair plans deploy: its releases, as Python declarations and as schedule files."""

import json
from dataclasses import dataclass, field, replace

from tests.explore.simulate.pairs.oracle import CHECK, DEPENDANT, FIRST_CALL, PREDECESSOR, SCHEDULE, TASK, Call
from tests.explore.simulate.pairs.timetable import DAY_S, Timetable

NAMESPACE = "shop"
WEBHOOK_NAMESPACE = "partners"
BACKOFF_S = 20
ALERTS = {
    "endpoint": [{"namespace": NAMESPACE, "name": "chat", "url": "https://chat.test/", "sign_with": []}],
    "notify": [{"namespace": NAMESPACE, "name": "pager", "on": ["failed"], "schedules": "other", "endpoint": "chat"}],
}
WEBHOOK = {
    "endpoint": [{"namespace": WEBHOOK_NAMESPACE, "name": "bank", "url": "https://bank.test/", "sign_with": []}],
    "schedule": [
        {"namespace": WEBHOOK_NAMESPACE, "name": "sync", "webhook": {"endpoint": "bank"}, **Timetable().keys()}
    ],
}


@dataclass(frozen=True)
class Release:
    """What one deployment declares.

    Attributes:
        name: of the schedule; None if it declares none.
        required: the schedules that are.
        timeout_s: of the schedule, unless the project has one. No run lasts that long.
    """

    name: str | None = SCHEDULE
    call: Call = FIRST_CALL
    renamed_from: str | None = None
    timetable: Timetable = field(default_factory=Timetable)
    required: tuple = ()
    timeout_s: int | None = None


class Project:
    """The history of deployments, and the settings that they share.

    Args:
        task: the schedule's task until the first edit.
        policies: further keys of the schedule.
        set_name: for `apply --set`.
        within_s: the `required_within` of all required work.
        edits_limits: each rename comes with a new timeout.

    Attributes:
        as_required: the settings of required work.
        has_predecessor: a cron schedule does the dependant's work.
        idempotent: what all its work declares.
        has_check: the dependant follows the schedule through another one.
        is_retargeted: the schedule has had, or was meant to have, more than one target.
    """

    def __init__(
        self,
        folder,
        timetable,
        *,
        attempts=1,
        timeout_s=None,
        has_dependant=False,
        task=TASK,
        policies=None,
        set_name=None,
        required=(),
        idempotent=None,
        within_s=None,
        edits_limits=False,
    ):
        self._edits_limits = edits_limits
        self.idempotent = idempotent
        self.as_required = {"required": True} | ({"required_within": f"{within_s}s"} if within_s else {})
        self._folder, self.attempts, self._timeout_s, self.has_dependant = folder, attempts, timeout_s, has_dependant
        self.has_predecessor = self.has_check = self.is_retargeted = False
        self.policies, self.set_name = policies or {}, set_name
        self._releases = [Release(call=Call(task, 1), timetable=timetable, required=tuple(required))]
        self._changes, self.first_task = 1, task

    @property
    def latest(self):
        """The last release that has the schedule."""
        return next(each for each in reversed(self._releases) if each.name)

    @property
    def previous(self):
        return self._releases[-2:][0]

    def deployed(self, release):
        if release != self._releases[-1]:
            self._releases.append(release)

    def edited(self):
        self._changes += 1
        self.is_retargeted = True
        return replace(self.latest, call=Call(TASK, self._changes))

    def renamed(self):
        self._changes += 1
        timeout_s = 20 * DAY_S + self._changes if self._edits_limits else None
        return replace(self.latest, name=f"{SCHEDULE}-{self._changes}", renamed_from=None, timeout_s=timeout_s)

    def settings(self, name, call=FIRST_CALL):
        """Return the arguments that `submit`, `put_schedule` and `fencepost.schedule` share."""
        retry = {"attempts": self.attempts, "backoff": f"{BACKOFF_S}s"}
        timeout = {"run_timeout": self._timeout_s} if self._timeout_s else {}
        settings = {"task": call.task, "args": {"name": name, "version": call.version}, "retry": retry, **timeout}
        settings["required"] = False
        if self.idempotent is not None:
            settings["idempotent"] = settings["args"]["declared"] = self.idempotent  # the argument is for the bank
        return settings

    def declarations(self, release):
        """Return the arguments of `fencepost.schedule`, by the schedule's full name."""
        found = {"report": self.settings("report") | {"manual": True}}
        if release.name is not None:
            former = {"renamed_from": release.renamed_from} if release.renamed_from else {}
            limits = {"run_timeout": release.timeout_s} if release.timeout_s else {}
            found[release.name] = (
                limits | self.settings(SCHEDULE, release.call) | release.timetable.keys() | self.policies | former
            )
            if self.has_check:
                found[CHECK] = self.settings(CHECK) | {"after": release.name}
            if self.has_dependant:
                found[DEPENDANT] = self.settings(DEPENDANT) | {"after": CHECK if self.has_check else release.name}
            if self.has_predecessor:
                found[PREDECESSOR] = self.settings(DEPENDANT) | release.timetable.keys()
            for name in found.keys() & {release.name if each == SCHEDULE else each for each in release.required}:
                found[name] |= self.as_required
        return {f"{NAMESPACE}/{name}": settings for name, settings in found.items()}

    def write_file(self, tables, name="schedules.toml"):
        path = self._folder / name
        lines = [[f"[[{kind}]]", *_toml_pairs(each)] for kind, many in tables.items() for each in many]
        path.write_text("".join(f"{line}\n" for table in lines for line in table))
        return path


def file_table(full_name, settings):
    """Return a declaration as a `[[schedule]]` table."""
    namespace, _, name = full_name.partition("/")
    call = {"task": settings["task"], "args": settings["args"]}
    call |= {"timeout": f"{settings['run_timeout']}s"} if "run_timeout" in settings else {}
    others = {key: value for key, value in settings.items() if key not in {"task", "args", "run_timeout"}}
    return {"namespace": namespace, "name": name, "call": call, **others}


def _toml_pairs(table):
    for key, value in table.items():
        text = f"{{{', '.join(_toml_pairs(value))}}}" if isinstance(value, dict) else json.dumps(value)
        yield f"{key} = {text}"
