"""Lets a follower remember the daily pages, so that a failover does not bring the next one forward.

An alert records the time of its page only while it is open, and its work can be resolved long before the day has ended.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.alerts.open_alerts import LOG, OpenAlert, scan_members, scan_open_alerts
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.owner.problems import key_of_task
from fencepost.runner.owner.rule_alerts import is_within_day


@dataclass(slots=True)
class DailyPages:
    """One process's memory of the pages about one-off jobs that are required only by default.

    Attributes:
        sent_ms: by rule and then by problem, the time of the last page. An owner updates it as it pages.
    """

    sent_ms: dict[str, dict[ConditionKey, int]] = field(default_factory=dict)
    _alerts: Mapping[str, Mapping[ConditionKey, OpenAlert]] = field(default_factory=dict)

    def follow(self, now_ms: int) -> Sliced[None]:
        """Note the pages of the open alerts, if those have changed."""
        previous, self._alerts = self._alerts, (yield from scan_open_alerts({})).conditions
        if self._alerts == previous:
            return
        for pages in self.sent_ms.values():
            for key in [key for key, sent_ms in pages.items() if not is_within_day(sent_ms, now_ms)]:
                del pages[key]
        recorded = yield from scan_open_alerts((yield from scan_members()))
        for rule, alerts in recorded.conditions.items():
            for alert in () if rule == LOG else alerts.values():
                yield from self._note(self.sent_ms.setdefault(rule, {}), alert)

    @staticmethod
    def _note(pages: dict[ConditionKey, int], alert: OpenAlert) -> Sliced[None]:
        for members in slices.batches(alert.members, slices.SLICE_ROWS):
            db = yield
            for member in members:
                key = key_of_task(member.problem)
                run = key and queries.run(db, member.example)
                if key and run and run.is_job and queries.schedule_of_record(db, run).spec.is_required_by_default:
                    pages[key] = max(alert.sent_ms, pages.get(key, 0))
