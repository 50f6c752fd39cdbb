"""The tasks and their schedules. Every job is submitted from a committed row."""

from collections.abc import Iterable
from functools import cache

from django.conf import settings
from django.db import transaction
from django.db.models import Sum

import fencepost
from billing import payments, provider
from billing.models import OPEN, Customer, Method, Payment, Report, State, not_charged

NAMESPACE = "billing"
UNSUCCESSFUL = ("Failed", "Quiesced", "Cancelled")
RETRY = {"attempts": 10_000, "jitter": "2s"}
"""Each 429 and each wait for an earlier payment uses an attempt, so `required_within` reports a stuck payment."""


@fencepost.task("billing.pay-by-card", idempotent=True, required=True, required_within="2h", retry=RETRY)
def pay_by_card(run: fencepost.Run, reference: str) -> str:
    payment = _claim(reference, run)
    if payment.state != State.SENT:
        return str(payment.state)
    try:
        answer = provider.send(payment, idempotency_key=payment.key)
    except provider.Busy as busy:  # the row stays SENT, because an earlier request may have paid
        raise fencepost.RetryLater(after=busy.retry_after_s) from busy
    except provider.StoredError as error:
        raise payments.build_refusal(payment, f"may have been paid despite {error}") from error
    return payments.record(payment, answer)


@fencepost.task("billing.pay-by-bank", idempotent=False, required=True, required_within="2h", retry=RETRY)
def pay_by_bank(run: fencepost.Run, reference: str) -> str:
    payment = _claim(reference, run)
    if payment.state != State.SENT:
        return str(payment.state)
    try:
        answer = provider.send(payment)
    except provider.Busy as busy:
        payments.record(payment, provider.Answer(State.WAITING))
        raise fencepost.RetryLater(after=busy.retry_after_s) from busy
    except Exception as error:
        raise fencepost.PermanentError(f"{payment.key} may have been paid; check the statement ({error})") from error
    return payments.record(payment, answer)


def _claim(reference: str, run: fencepost.Run) -> Payment:
    """Claim a payment. If a refund lacks the ID of its charge, first ask the provider, while no lock is held."""
    try:
        return payments.claim(reference, run)
    except payments.MissingChargeId as missing:
        charge = missing.charge
    try:
        ids = provider.find_ids(charge)
    except provider.Busy as busy:
        raise fencepost.RetryLater(after=busy.retry_after_s) from busy
    if len(ids) != 1:
        raise fencepost.PermanentError(
            f"The provider lists {len(ids)} payments for {charge}. "
            "Set that row's provider_id and rerun this job, or refund it by hand and resolve the job."
        )
    return payments.claim(reference, run, charge_id=ids[0])


@fencepost.task("billing.nightly", idempotent=True, required=True, required_within="2h", retry={"attempts": 20})
def charge_customers(run: fencepost.Run) -> None:
    day = run.local_time.date()  # not today's date, which a late run or a rerun would get wrong
    for customer in Customer.objects.filter(subscribed_on__lte=day):
        run.raise_if_cancelled()
        payments.add_charge(customer.pk, day)
    try:
        submit(Payment.objects.filter(day=day, state=State.WAITING))
    except fencepost.BatchError as batch:
        if not all(map(is_cancelled, batch.errors.values())):  # the sweep reports those
            raise


@fencepost.task("billing.report", idempotent=True, retry={"attempts": 5})
def build_report(report_id: int) -> None:
    report = Report.objects.get(pk=report_id)
    paid = Payment.objects.filter(day=report.day, state=State.PAID)
    report.result = {
        "cents": dict(paid.values_list("kind").annotate(Sum("cents"))),
        "not_charged": sorted(not_charged(report.day).values_list("pk", flat=True)),
    }
    report.state = "ready"
    report.save()


@fencepost.task("billing.sweep", idempotent=True)
def sweep() -> None:
    """Give every open row a job, and copy to the row what became of a job that did not succeed."""
    rows = [*Payment.objects.filter(state__in=OPEN), *Report.objects.filter(state="waiting")]
    problems, cancelled = [], set()
    try:
        jobs = submit(rows)
    except fencepost.BatchError as batch:  # one refused row must not block the rest
        jobs = batch.jobs
        cancelled = {reference for reference, error in batch.errors.items() if is_cancelled(error)}
        problems = [f"{reference}: {error}" for reference, error in batch.errors.items() if reference not in cancelled]

    for row in rows:
        job = jobs.get(row.reference)
        if job is None and row.reference not in cancelled:
            continue
        job_state = job.state if job else "Cancelled"
        if isinstance(row, Report):
            if job_state in UNSUCCESSFUL:
                Report.objects.filter(pk=row.pk, state="waiting").update(state="failed")
        elif job and job_state in UNSUCCESSFUL and (resolution := job.status().resolution):
            state = State.PAID if resolution.outcome == "done" else State.CANCELLED
            payments.record_decision(row, state, f"{resolution.by}: {resolution.because}")
        elif problem := _find_problem(row, job_state):
            problems.append(f"{row}: {problem}")
    if problems:
        raise fencepost.PermanentError("\n".join(problems))


def is_cancelled(error: Exception) -> bool:
    """Return whether a submission was refused because its job was cancelled before it launched."""
    return getattr(error, "code", None) == "job_cancelled"


def _find_problem(payment: Payment, job_state: str) -> str | None:
    """Return advice for an open row whose job has finished but is not outstanding, so that nothing else reports it."""
    if job_state not in ("Succeeded", "Cancelled"):
        return None
    payment.refresh_from_db()  # the job may have finished after the sweep read the row
    if payment.state not in OPEN:
        return None
    if job_state == "Succeeded" and payment.state == State.REJECTED:
        return "it was rejected, but its job succeeded; rerun it with --succeeded, which sends nothing, and settle it"
    if job_state == "Succeeded":
        return "its job succeeded, but the database has lost that; correct the row from the provider's statement"
    if payment.state == State.SENT:
        return "its job was cancelled but may have paid; check the provider's statement before you resolve or rerun it"
    return "its job was cancelled before it paid; resolve or rerun it"


fencepost.schedule(
    f"{NAMESPACE}/nightly",
    fencepost.call(charge_customers),
    cron="0 2 * * *",
    timezone=settings.TIME_ZONE,
    once={"id": "nightly-charges", "per": "day"},
    catch_up={"policy": "all", "window": "7d"},
    overlap="queue_all",
)
# Sweeps may overlap, so one that is lost with its host need not block the next.
fencepost.schedule(f"{NAMESPACE}/sweep", fencepost.call(sweep), every="30s", on_unknown="release", expect="10m")


@cache
def client(timeout_s: float = 30) -> fencepost.Client:
    return fencepost.Client.from_env(timeout=timeout_s)


def submit(rows: Iterable[Payment | Report], timeout_s: float = 30) -> dict[str, fencepost.Job]:
    """Return the job of each row by its reference, and create those that do not exist."""
    calls = {}
    for row in rows:
        if isinstance(row, Report):
            calls[row.reference] = fencepost.call(build_report, row.pk)
        elif row.method == Method.CARD:
            calls[row.reference] = fencepost.call(pay_by_card, row.reference)
        else:
            calls[row.reference] = fencepost.call(pay_by_bank, row.reference)
    try:
        return client(timeout_s).submit_many(calls, namespace=NAMESPACE, retention=payments.RETENTION)
    except fencepost.BatchError as batch:
        if not any(getattr(error, "code", None) == "job_id_used" for error in batch.errors.values()):
            raise
    # A row has outlived its job. The new one pays nothing twice, and gives a person something to settle.
    return client(timeout_s).submit_many(calls, namespace=NAMESPACE, retention=payments.REUSE_RETENTION)


def submit_on_commit(row: Payment | Report) -> None:
    """Start a row's job without waiting for the sweep. Django logs a failure, and the request still succeeds."""
    transaction.on_commit(lambda: submit([row], timeout_s=2), robust=True)
