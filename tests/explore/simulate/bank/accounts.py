"""The bank, which judges work by its effects (invariants 32 and 33). It imports no product code and reads no tables.

It learns what the work did from the engines, and what was declared or requested from the operators.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass

from tests import promises

SETTINGS = {False: "false", None: "not set", True: "true"}


@dataclass(eq=False)
class Payment:
    """One launch of work that may move money.

    Attributes:
        requests: how often a person had asked to repeat its occurrence before the launch.
        idempotent: what had been declared to the cluster at the launch.
        task_forbids: its worker's own code says `idempotent=False`, which even older voters obey.
        end: how its function or command stopped; None before that.
        is_falsely_attested: a person stated that it had stopped, before it had.
        must_stay_stopped: it declares nothing, paid, and was then cut off.
    """

    occurrence: object
    requests: int
    idempotent: bool | None
    task_forbids: bool = False
    has_started: bool = False
    has_paid: bool = False
    end: str | None = None
    was_asked_to_stop: bool = False
    is_falsely_attested: bool = False
    must_stay_stopped: bool = False


class Bank:
    """Takes money whenever a launch asks. It ignores idempotency keys, and no restore rolls it back."""

    def __init__(self, report, counts=None):
        self._report, self.counts = report, Counter() if counts is None else counts
        self._payments, self._requests = defaultdict(list), Counter()
        self._assumed_harmless = set()  # occurrence and number of the request

    def requested(self, occurrence, *, assumes_idempotent=False):
        """Record that a person's rerun or backfill was accepted.

        Args:
            assumes_idempotent: they took a repeat to be harmless, and so asked for no second effect under `false`.
        """
        self._requests[occurrence] += 1
        if assumes_idempotent:
            self.counts["bank: reruns that assume idempotence"] += 1
            self._assumed_harmless.add((occurrence, self._requests[occurrence]))

    def check_not_dropped(self, name):
        """Check work that an application was told is submitted, and that no person has cancelled since."""
        if not any(payments for (payer, _), payments in self._payments.items() if payer == name):
            self._report(f"a payment was accepted, but will never be made: {name}")

    def attested(self, occurrence):
        for payment in self._payments[occurrence]:
            payment.is_falsely_attested |= payment.end is None

    def since_request(self, occurrence):
        """Return the launches since a person last asked for one. All but the first are automatic retries."""
        return self._series(occurrence, self._requests[occurrence])

    def _series(self, occurrence, requests):
        return [each for each in self._payments[occurrence] if each.requests == requests]

    def submitted(self, occurrence, idempotent, *, task_forbids=False):
        """Return the record of a new launch. A pod starts only later, or never."""
        payment = Payment(occurrence, self._requests[occurrence], idempotent, task_forbids)
        self._payments[occurrence].append(payment)
        return payment

    def started(self, payment):
        payment.has_started = True
        series = self._series(payment.occurrence, payment.requests)
        earlier = [each for each in series[: series.index(payment)] if each.has_started]
        if not earlier:
            return
        self.counts[f"bank: retries under {SETTINGS[payment.idempotent]}, last launch {_fate(earlier[-1])}"] += 1
        self._report_all(payment, promises.check_default(repeats_payment=earlier[-1].must_stay_stopped))
        for each in earlier if payment.idempotent else ():
            found = promises.check_retry_follows_stop(
                is_running=each.end is None, is_falsely_attested=each.is_falsely_attested
            )
            self._report_all(payment, found)

    def take(self, payment):
        """Move the money. A launch does so at most once."""
        if payment.has_paid:
            return
        payment.has_paid = True
        self.counts[f"bank: effects under {SETTINGS[payment.idempotent]}"] += 1
        series = self._series(payment.occurrence, payment.requests)
        paid = [each for each in series if each.has_paid]
        self.counts["bank: effects that a retry repeated"] += len(paid) > 1
        # A `false` that came after the last of these launches cannot undo them.
        is_under_false = any(each.idempotent is False for each in series[: series.index(paid[-1]) + 1])
        if is_under_false or any(each.task_forbids for each in paid[:-1]):
            self._report_all(payment, promises.check_single_effect(len(paid)))
        if payment.idempotent is False and (payment.occurrence, payment.requests) in self._assumed_harmless:
            effects = sum(each.has_paid for each in self._payments[payment.occurrence])
            self._report_all(payment, promises.check_single_effect(effects))
        if payment.idempotent is None and (payment.occurrence, payment.requests) in self._assumed_harmless:
            paid_before = any(each.has_paid and each not in series for each in self._payments[payment.occurrence])
            self._report_all(payment, promises.check_default(repeats_payment=paid_before))

    def stopped(self, payment, how, *, was_asked=False):
        payment.end, payment.was_asked_to_stop = how, was_asked
        if payment.idempotent is False and payment.has_paid:
            self.counts[f"bank: paid under false, and {_fate(payment)}"] += 1
        if payment.idempotent is None and payment.has_paid and (was_asked or how in {"stopped", "killed"}):
            payment.must_stay_stopped = True
            self.counts["bank: paid without a setting, and was cut off"] += 1

    def _report_all(self, payment, violations):
        for violation in violations:
            self._report(f"{violation}: {payment.occurrence}")


def _fate(payment):
    if payment.is_falsely_attested:
        return "falsely attested"
    if payment.was_asked_to_stop and payment.end != "stopped":
        return f"{payment.end} after a stop request"
    return payment.end or "running"
