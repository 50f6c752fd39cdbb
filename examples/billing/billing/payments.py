"""Every change to the payments table. Each holds the customer's row lock, and none calls another service."""

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date, timedelta

from django.db import InterfaceError, OperationalError, connection, transaction
from django.db.models import Q
from django.utils import timezone

import fencepost
from billing.models import OPEN, Customer, Kind, Method, Payment, State
from billing.provider import KEY_LIFETIME, Answer

RETENTION = timedelta(days=7)
"""How long Fencepost keeps a job after it has succeeded, or was resolved or cancelled."""
REUSE_RETENTION = timedelta(days=7, seconds=-1)
"""A submission with a retention under 7 days may reuse the ID of a removed job."""
CLOCK_MARGIN = timedelta(hours=1)
MAX_WAIT_S = 300
RECORD_WITHIN_S = 60
RECONNECT_DELAY_S = 1

logger = logging.getLogger(__name__)


class MissingChargeId(Exception):
    """A refund is due, but its charge has no provider's ID, for example because a person resolved it."""

    def __init__(self, charge: Payment) -> None:
        super().__init__(charge.reference)
        self.charge = charge


@transaction.atomic
def add_charge(customer_id: int, day: date) -> Payment:
    """Return the customer's charge for a day, which the first call creates."""
    # Under this lock, a customer's rows commit in the order of their primary keys.
    customer = Customer.objects.select_for_update().get(pk=customer_id)
    charge, _ = customer.payment_set.get_or_create(
        reference=f"{customer}/charge-{day}",
        defaults={"kind": Kind.CHARGE, "day": day, "cents": customer.daily_cents, "method": customer.method},
    )
    return charge


@transaction.atomic
def add_refund(charge: Payment) -> Payment:
    """Return the full refund of a charge, which the first call creates."""
    customer = Customer.objects.select_for_update().get(pk=charge.customer_id)
    refund, _ = customer.payment_set.get_or_create(
        reference=f"{customer}/refund-{charge.day}",
        refund_of=charge,
        defaults={"kind": Kind.REFUND, "day": charge.day, "cents": charge.cents, "method": charge.method},
    )
    return refund


def claim(reference: str, run: fencepost.Run, charge_id: str = "") -> Payment:
    """Commit that a run is about to send a payment, and return the row. Send it only if its state is SENT.

    Raises `RetryLater` if the payment must wait, and `PermanentError` if a person must check it.
    After `MissingChargeId`, look the ID up and pass it as `charge_id`.
    """
    wait_s = min(run.attempt, MAX_WAIT_S)
    try:
        # `durable` refuses an outer transaction, whose rollback would erase the claim of a payment that was made.
        with transaction.atomic(durable=True), _editing(reference) as payment:
            if payment.state == State.REJECTED:
                raise build_refusal(payment, "was rejected and is still owed")
            if doubt := _find_doubt(payment, run):
                raise build_refusal(payment, doubt)
            if payment.state == State.WAITING:
                if _is_behind_another(payment):
                    raise fencepost.RetryLater(after=wait_s)
                if payment.refund_of and payment.refund_of.state != State.PAID:
                    payment.state = State.VOID
                    return payment
                payment.state = State.SENT
                payment.sent_at = timezone.now()
                payment.sent_by_run = run.id
            elif payment.state == State.SENT and payment.method == Method.BANK:
                # A person has rerun it, which outdates a colleague's finding that it is unpaid.
                payment.key_number += 1
            charge = payment.refund_of
            if payment.state == State.SENT and charge and not charge.provider_id:
                if not charge_id:
                    raise MissingChargeId(charge)  # and the claim is not saved
                charge.provider_id = charge_id
                charge.save()
            return payment
    except (InterfaceError, OperationalError) as error:  # the database is down, and this attempt has sent nothing
        raise fencepost.RetryLater(after=wait_s) from error


def build_refusal(payment: Payment, problem: str) -> fencepost.PermanentError:
    """Return the error that fails a job whose payment no retry or rerun can make."""
    return fencepost.PermanentError(
        f"The {payment.kind} {problem}. Check the statement. Then resolve it, "
        f"or run `python manage.py confirm_unpaid {payment.key}`."
    )


def _find_doubt(payment: Payment, run: fencepost.Run) -> str | None:
    """Return why this run could repeat the payment or overrule a person, if it could."""
    if payment.decision:
        return f"was closed as {payment.state} by {payment.decision}"
    if payment.state not in OPEN:
        return None
    # A job's instant is its submission. Only one this late can replace a job that retention has removed.
    if run.instant - payment.opened_at > RETENTION - CLOCK_MARGIN:
        return "may have had an earlier job, whose resolution is no longer retained"
    if payment.state == State.WAITING:
        return None
    if payment.method == Method.CARD:
        is_key_expired = timezone.now() - payment.sent_at > KEY_LIFETIME
        return "may have been paid under a key that has expired" if is_key_expired else None
    # With idempotent=False, a run that may have paid starts again only if a person reruns it, which means "not done".
    is_rerun = payment.sent_by_run == run.id
    return None if is_rerun else "may have been paid by an earlier job"


def _is_behind_another(payment: Payment) -> bool:
    ahead = Q(state=State.SENT) | Q(state=State.WAITING, pk__lt=payment.pk)
    undecided_charge = Q(state=State.REJECTED, pk=payment.refund_of_id)
    return Payment.objects.filter(ahead | undecided_charge, customer=payment.customer_id).exists()


def record(payment: Payment, answer: Answer) -> str:
    """Store the provider's answer, and return the row's state. Raises `PermanentError` if the money is still owed."""
    if payment.kind == Kind.REFUND and answer.state == State.DECLINED:
        answer = answer._replace(state=State.REJECTED)
    _save_answer(payment, answer)
    if answer.state == State.REJECTED:
        raise build_refusal(payment, f"is still owed after {answer.error}")
    return str(answer.state)


def _save_answer(payment: Payment, answer: Answer) -> None:
    """Wait for the database within this attempt, which alone knows the answer. `RetryLater` would send again."""
    deadline_s = time.monotonic() + RECORD_WITHIN_S
    while True:
        try:
            with _editing(payment.reference) as row:
                # A commit that raised may have succeeded, after which `cancel` can close a WAITING row.
                if row.state == State.SENT or answer.state == State.PAID:
                    row.state = answer.state
                    row.provider_id = answer.provider_id
        except (InterfaceError, OperationalError) as error:
            outcome = f"paid as {answer.provider_id}" if answer.state == State.PAID else "not paid"
            problem = f"The provider answered that {payment} was {outcome}, but the database has not recorded it."
            logger.warning(problem)  # in case the worker is killed while it waits
            if time.monotonic() >= deadline_s:
                if payment.method == Method.CARD:  # its key gets the same answer again, so it needs nobody
                    raise RuntimeError(problem) from error
                raise fencepost.PermanentError(problem) from error
            connection.close()  # the next query reconnects
            time.sleep(RECONNECT_DELAY_S)
        else:
            return


def record_decision(seen: Payment, state: State, decision: str) -> None:
    """Store a person's decision, unless a rerun has claimed the row since it was read as `seen`."""
    with _editing(seen.reference) as payment:
        if payment.updated_at == seen.updated_at:
            payment.state = state
            payment.decision = decision


def cancel(reference: str) -> bool:
    """Return True if the payment will not be made, or False if it is too late."""
    with _editing(reference) as payment:
        if payment.state == State.WAITING:
            payment.state = State.CANCELLED
        return payment.state in (State.CANCELLED, State.DECLINED, State.VOID)


def reopen(seen: Payment, key: str) -> None:
    """Store a person's finding that nothing was paid under a key, and replace the key.

    Raises ValueError if the row must stay closed, has another key, or has changed since it was read as `seen`.
    """
    with _editing(seen.reference) as payment:
        if payment.updated_at != seen.updated_at:
            raise ValueError(f"{payment} has just changed; check its job and the statement again")
        if key != payment.key:
            raise ValueError(f"{key} is not the current key; someone may have sent the payment again, so check its job")
        is_final = payment.state not in OPEN and not payment.decision
        if is_final or payment.provider_id:
            raise ValueError(f"{payment} is already {payment.state}; resolve its job instead")
        if Payment.objects.filter(refund_of=payment, state=State.VOID).exists():
            raise ValueError(f"{payment} was dropped with its refund, so nothing is owed; resolve its job instead")
        payment.state = State.WAITING
        payment.key_number += 1
        payment.opened_at = timezone.now()
        payment.decision = ""


@contextmanager
def _editing(reference: str) -> Iterator[Payment]:
    """Read a payment under its customer's lock, and save it unless the block raises."""
    with transaction.atomic():
        customer = Customer.objects.select_for_update(of=["self"]).get(payment__reference=reference)
        payment = customer.payment_set.get(reference=reference)
        yield payment
        payment.save()
