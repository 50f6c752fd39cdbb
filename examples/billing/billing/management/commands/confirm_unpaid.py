from argparse import ArgumentParser

from django.core.exceptions import ObjectDoesNotExist
from django.core.management.base import BaseCommand, CommandError

import fencepost
from billing import payments, tasks


class Command(BaseCommand):
    help = "Make a payment that its task refuses to send. First check that the provider has not made it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("reference", help="such as customer-7/charge-2026-12-01")

    def handle(self, reference: str, **_: object) -> None:
        try:
            job = tasks.client().job(reference, namespace=tasks.NAMESPACE).status()
            if job.state not in tasks.UNSUCCESSFUL:
                raise CommandError(f"the job is {job.state}; see `fencepost show {tasks.NAMESPACE}/{reference}`")
            if job.resolution:  # the sweep would copy it to the row again
                raise CommandError(
                    f"the job is resolved; first run `fencepost resolve {job.run_id} --undo --because TEXT`"
                )
            payments.reopen(reference)
        except (fencepost.ClientError, ObjectDoesNotExist, ValueError) as error:
            raise CommandError(error) from error
        try:
            # A restored job needs `force`, which states what the caller has checked: it has not paid since the backup.
            tasks.client().rerun(job.run_id, force=True)
        except fencepost.ClientError as error:
            raise CommandError(f"the row is now waiting, but the request to rerun its job failed: {error}") from error
        self.stdout.write(f"{reference} will be sent")
