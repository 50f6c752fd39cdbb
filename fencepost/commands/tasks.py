"""`fencepost tasks`."""

from argparse import Namespace

from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text.job_text import task_table
from fencepost.client import api
from fencepost.errors import Exit


def register(commands: Commands) -> None:
    description = "Count the last 24 hours' one-off jobs by task. Tasks with the most failures come first."
    tasks = add_read(commands, "tasks", description, _list_tasks)
    tasks.add_argument("--namespace", metavar="NS", type=text_argument, help="show only this namespace")


def _list_tasks(arguments: Namespace, shell: Shell) -> Exit:
    found = shell.client.read_all(api.tasks(namespace=arguments.namespace))
    return shell.show(arguments, found, task_table)
