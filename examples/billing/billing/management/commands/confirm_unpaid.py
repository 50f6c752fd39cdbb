from argparse import ArgumentParser

from django.core.management.base import BaseCommand, CommandError

import fencepost
from billing import payments, tasks
from billing.models import Payment


class Command(BaseCommand):
    help = "Send a payment under a new key. First check that the provider has not made it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("key", help="the current key, from the job's error, such as customer-7/charge-2026-12-01")

    def handle(self, key: str, **_: object) -> None:
        reference = key.partition("@")[0]
        show = f"`fencepost show {tasks.NAMESPACE}/{reference}`"
        # Read the row before the job, so that `reopen` notices a rerun that starts after the job is checked.
        seen = Payment.objects.filter(reference=reference).first()
        if seen is None:
            raise CommandError(f"no payment has the key {key}; copy it from the job's error")
        try:
            job = tasks.client().job(reference, namespace=tasks.NAMESPACE).status()
            if job.state not in tasks.UNSUCCESSFUL:
                raise CommandError(f"the job is {job.state}; see {show}")
            if job.resolution:  # the sweep would copy it to the row again
                raise CommandError(
                    f"the job is resolved; first run `fencepost resolve {job.run_id} --undo --because TEXT`"
                )
            payments.reopen(seen, key)
        except (fencepost.ClientError, ValueError) as error:
            raise CommandError(error) from error
        try:
            # Both options state what the caller has checked. A restored job needs `force`, and one with an earlier
            # success needs `succeeded`.
            tasks.client().rerun(job.run_id, force=True, succeeded=True)
        except fencepost.ClientError as error:
            raise CommandError(
                f"the row has a new key, but the request to rerun its job failed: {error}\n"
                f"If {show} lists no new attempt, rerun the job with --force."
            ) from error
        self.stdout.write(f"{reference} will be sent")
