"""Conditions that need an operator, and the measurements behind them."""

from typing import Literal, TypeAlias

from msgspec import Struct

Severity: TypeAlias = Literal["critical", "warning", "info"]


class ConditionForm(Struct, frozen=True, kw_only=True):
    """A condition that is present now.

    Attributes:
        name: a stable name from docs/reference/conditions.md. Later releases may add names.
        severity: `critical` if work is stopped, failing or at risk; `info` if no action is needed.
        namespace: null if it concerns the cluster.
        subject: the voter, worker, host, pool, task or other thing affected; null for the cluster or namespace itself.
        count: the runs, jobs or schedules that it stands for, or 1.
        is_symptom: another condition is its cause.
    """

    name: str
    severity: Severity
    namespace: str | None
    subject: str | None
    count: int
    cause: str
    next_step: str
    is_symptom: bool
