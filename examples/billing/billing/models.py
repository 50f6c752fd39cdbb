from datetime import date

from django.db import models
from django.utils import timezone


class Method(models.TextChoices):
    CARD = "card"  # its provider honours idempotency keys
    BANK = "bank"  # its provider executes every request


class Kind(models.TextChoices):
    CHARGE = "charge"
    REFUND = "refund"


class State(models.TextChoices):
    WAITING = "waiting"  # definitely not paid yet
    SENT = "sent"  # may have been paid
    PAID = "paid"
    DECLINED = "declined"  # a charge that the customer's bank refused
    REJECTED = "rejected"  # not paid, and owed until a person decides
    CANCELLED = "cancelled"
    VOID = "void"  # a refund whose charge was not paid


OPEN = (State.WAITING, State.SENT, State.REJECTED)


class Customer(models.Model):
    method = models.TextField(choices=Method)
    daily_cents = models.PositiveIntegerField(default=100)
    subscribed_on = models.DateField(default=timezone.localdate)

    def __str__(self) -> str:
        return f"customer-{self.pk}"


class Payment(models.Model):
    """One charge or refund. A customer's payments are made in the order of their primary keys."""

    reference = models.TextField(unique=True)  # also the job's ID
    customer = models.ForeignKey(Customer, models.PROTECT)
    kind = models.TextField(choices=Kind)
    day = models.DateField(db_index=True)
    cents = models.PositiveIntegerField()
    method = models.TextField(choices=Method)  # copied, so that a retry cannot go to another provider
    refund_of = models.OneToOneField("self", models.PROTECT, null=True)

    state = models.TextField(choices=State, default=State.WAITING, db_index=True)
    opened_at = models.DateTimeField(default=timezone.now)
    sent_at = models.DateTimeField(null=True)
    sent_by_run = models.TextField(default="")
    key_number = models.PositiveIntegerField(default=1)  # rises only when a person finds the payment unpaid
    provider_id = models.TextField(default="")  # a refund names its charge by this
    decision = models.TextField(default="")  # who closed it and why, if a person did
    updated_at = models.DateTimeField(auto_now=True)

    def __str__(self) -> str:
        return self.reference

    @property
    def key(self) -> str:
        """The idempotency key. A bank payment has one too, which lets `confirm_unpaid` refuse an outdated call."""
        return str(self.reference) if self.key_number == 1 else f"{self.reference}@{self.key_number}"


class Report(models.Model):
    day = models.DateField()
    state = models.TextField(default="waiting", db_index=True)  # then ready or failed
    result = models.JSONField(null=True)

    def __str__(self) -> str:
        return self.reference

    @property
    def reference(self) -> str:
        return f"report-{self.pk}"


def not_charged(day: date) -> models.QuerySet[Customer]:
    """Return the customers without a confirmed charge for a day, including those who never got a row."""
    paid = Payment.objects.filter(kind=Kind.CHARGE, day=day, state=State.PAID)
    return Customer.objects.filter(subscribed_on__lte=day).exclude(pk__in=paid.values("customer"))
