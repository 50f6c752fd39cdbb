from argparse import ArgumentParser
from datetime import date

from django.core.management.base import BaseCommand

from billing.models import Kind, not_charged


class Command(BaseCommand):
    help = "List the customers without a confirmed charge for a day, and the state of each charge."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("day", type=date.fromisoformat, help="such as 2026-12-01")

    def handle(self, day: date, **_: object) -> None:
        for customer in not_charged(day).order_by("pk"):
            charge = customer.payment_set.filter(kind=Kind.CHARGE, day=day).first()
            self.stdout.write(f"{customer} {charge.state if charge else 'missing'}")
