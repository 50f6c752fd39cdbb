"""Checks invariants 30 and 31 in every fault plan, from the messages and the replicated rows."""

from collections import Counter, defaultdict

from tests import promises

_RUNNING = frozenset({"Admitted", "Accepted"})


class OfferChecker:
    def __init__(self, world):
        self._world = world
        self.counts = Counter()
        self._offered = set()  # run ID and incarnation
        self._permits = defaultdict(set)  # by incarnation
        self._permitted_now = set()  # incarnations

    def answered(self, worker, message, response):
        """Record a reply's offers, and check that the message reports on no attempt that was only offered."""
        checker = self._world.checker
        for claim in response.get("offers", {}).get("claims", ()):
            binding = claim["binding"]
            self.counts["offers"] += 1
            self._offered.add((binding["run_id"], binding["incarnation"]))
            checker.report_all(worker, promises.check_scope(self._world.scope_of(worker), [binding["namespace"]]))
        for answer in response.get("permits", ()):
            self.counts[f"offers answered with {answer['reason'] or answer['kind']}"] += 1
        for report in message["items"]:
            if (report.get("run_id"), report.get("incarnation")) in self._offered and self._is_first_generation:
                row = checker.rows.attempts.get((report["run_id"], report["attempt"]), {})
                is_own = row.get("incarnation") == report["incarnation"]
                # A worker cannot tell its permit from that of a second host with its name. Such a report has no effect.
                is_of_twin = row.get("worker") == worker and row["ledger"] != report["ledger"]
                self._check(report["run_id"], not (is_own or is_of_twin), "is reported as an attempt")

    @property
    def _is_first_generation(self):
        return self._world.checker.rows.head.get("generation", 1) == 1  # a restore loses attempts

    def _check(self, subject, has_effect, effect):
        self._world.checker.report_all(subject, promises.check_offer(has_effect=has_effect, effect=effect))

    def attempt_moved(self, key, before, row):
        if row["token"] is not None and (before is None or before["token"] is None):
            self._permits[row["incarnation"]].add(key)
            self._permitted_now.add(row["incarnation"])
            self.counts["permits in the command of their claim"] += before is None
        if (key[0], row["incarnation"]) in self._offered:
            self._check(key, row["reason"] == "not_held", "has a permit that its worker does not list")
        if row["state"] == "NotLaunched" and row["reason"] == "claim_deadline":
            self._check(key, self._is_blocked(key, row), "keeps the real claim from being reserved")

    def _is_blocked(self, key, row):
        """Return whether the claim's ledger has kept a settled row that another binding reserved."""
        for process in self._world.live_workers.values():
            if process.ledger.id == row["ledger"] and self._is_first_generation:
                query = "SELECT 1 FROM attempt WHERE run_id = ? AND attempt = ? AND answered_ms IS NOT NULL"
                return process._db.execute(query, key).fetchone() is not None
        return False

    def command_applied(self):
        """Count the open permits of each process that has just got one."""
        rows, plan = self._world.checker.rows, self._world.plan
        for incarnation in sorted(self._permitted_now):
            held = {key for key in self._permits[incarnation] if rows.attempts.get(key, {}).get("state") in _RUNNING}
            self._permits[incarnation] = held
            own = [rows.attempts[key] for key in held if not rows.attempts[key]["adopted_from"]]
            permits = sum(row["kind"] != "webhook" for row in own)
            self._world.checker.report_all(incarnation, promises.check_permits(permits, plan.slots + plan.webhooks))
        self._permitted_now.clear()
