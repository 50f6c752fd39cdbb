import os
import signal
import subprocess
import sys
from argparse import ArgumentParser
from contextlib import ExitStack, suppress

from django.conf import settings
from django.core.management import call_command
from django.core.management.base import BaseCommand, CommandError

from billing.models import Customer, Method
from mock_provider import Fault, MockProvider

FAULTS = {
    3: [Fault.BUSY],
    4: [Fault.BUSY],
    5: [Fault.LOST_REPLY],
    6: [Fault.LOST_REPLY],
    7: [Fault.LOST_REQUEST],
    8: [Fault.LOST_REQUEST],
    9: [Fault.DECLINED],
    10: [Fault.DECLINED],
    11: [Fault.ERROR],
}


class Command(BaseCommand):
    help = "Run the mock provider, a development cluster and the web server, with eleven customers, until Ctrl-C."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--port", type=int, default=8000, help="of the web server; the provider takes the next")

    def handle(self, port: int, **_: object) -> None:
        try:
            provider = MockProvider(settings.BASE_DIR / "provider.jsonl", port + 1)
        except OSError as error:
            raise CommandError(f"cannot start the provider on port {port + 1}: {error}; try another --port") from error
        call_command("migrate", verbosity=0)
        if not Customer.objects.exists():
            methods = [Method.CARD, Method.BANK] * 5 + [Method.CARD]
            Customer.objects.bulk_create(Customer(method=method) for method in methods)
            provider.faults = FAULTS

        # Your shell may hold the credentials of a real cluster.
        env = {name: value for name, value in os.environ.items() if not name.startswith("FENCEPOST_")}
        env["FENCEPOST_CONFIG"] = str(settings.BASE_DIR / ".fencepost/operator.toml")
        env["BILLING_PROVIDER_URL"] = provider.url
        env.setdefault("BILLING_API_TOKEN", "demo")

        for stop in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(stop, signal.default_int_handler)
        with suppress(KeyboardInterrupt), provider.running(), ExitStack() as stack:
            for command in (["fencepost_dev"], ["runserver", "--noreload", str(port)]):
                argv = [sys.executable, "manage.py", *command]
                # In its own session, it gets one stop signal instead of two, which would kill running tasks.
                process = subprocess.Popen(argv, cwd=settings.BASE_DIR, env=env, start_new_session=True)  # noqa: S603 - this project
                stack.callback(process.wait)
                stack.callback(process.terminate)
            os.wait()
            raise CommandError("the cluster or the web server has exited; see its message above")
