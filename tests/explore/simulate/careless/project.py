"""The schedule file that a careless plan deploys: a payment, and perhaps a load before it and a receipt after it."""

from dataclasses import dataclass, replace

from tests.explore.simulate.careless.bank import Terms
from tests.explore.simulate.operations.scenario import NAMESPACE

UNRELATED = {"namespace": NAMESPACE, "name": "other", "manual": True, "command": {"argv": ["other"]}}
"""Stays in the file when the rest is pruned."""
_DECLARATIONS = {"once", "idempotent", "required", "retry", "on_unknown"}


def account_of(name):
    return name.partition("-")[0]


@dataclass(frozen=True)
class Release:
    """One version of the file.

    Attributes:
        names: by account, in the order of the chain.
        former_names: the `renamed_from` of each account that has one.
        version: an argument of every command.
    """

    shape: dict
    terms: Terms
    names: dict
    former_names: dict
    version: int = 1
    timeout: str = "5d"

    @classmethod
    def first(cls, shape, terms):
        accounts = [*["load"] * shape["has_load"], "payment", *["receipt"] * shape["has_receipt"]]
        return cls(shape, terms, {each: each for each in accounts}, {})

    @property
    def is_plain(self):
        """Whether its schedules declare nothing about repeats and losses. `terms.per` is then only the bank's period."""
        return self.shape.get("is_plain", False)

    @property
    def guarded(self):
        return {each for each in self.names if each != "load" or self.shape["load_has_once"] or self.is_plain}

    @property
    def required(self):
        if self.is_plain:
            return set(self.names)
        return self.names.keys() - {"load"} if self.shape["is_required"] else set()

    def renamed(self, account, name, *, is_declared):
        former = {account: self.names[account]} if is_declared else {}
        return replace(self, names=self.names | {account: name}, former_names=former)

    def tables(self):
        trigger = self.terms.timetable.keys()
        for account, name in self.names.items():
            yield {"namespace": NAMESPACE, "name": name} | trigger | self._settings(account)
            trigger = {"after": name}

    def _settings(self, account):
        settings = {
            "command": {"argv": ["work", account, str(self.version)], "timeout": self.timeout},
            "params": {"dry_run": {"default": False}},
            "idempotent": account == "load",
            "retry": {"attempts": 1},
            "on_unknown": "hold",
            "required": account in self.required,
            "retention": "1h" if self.shape["is_pruned"] else "900d",
        }
        if account in self.required and self.shape.get("relies_on_default"):
            del settings["required"]
        if self.shape["queues"]:
            settings["overlap"] = "queue_all"
        if self.shape["queues"] and account == next(iter(self.names)):
            settings["catch_up"] = {"policy": "all", "window": "30d"}
        if self.terms.max_runs is not None and account == next(iter(self.names)):
            settings["max_runs"] = self.terms.max_runs
        if self.terms.per is not None and account in self.guarded:
            settings["once"] = {"id": account, "per": self.terms.per}
        if account in self.former_names:
            settings["renamed_from"] = self.former_names[account]
        return {key: value for key, value in settings.items() if not (self.is_plain and key in _DECLARATIONS)}
