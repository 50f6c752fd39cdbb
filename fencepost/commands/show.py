"""`fencepost show`."""

from argparse import Namespace
from functools import partial

from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.run_lookup import read_job
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.stdio import use_utf8_stdout
from fencepost.cli.text import run_details_text
from fencepost.cli.text.job_text import job_fields
from fencepost.cli.text.schedule_text import describe_cutover
from fencepost.client import api
from fencepost.client.records import is_of_job
from fencepost.client.results import UnexpectedResponse
from fencepost.errors import Exit, Failure, Forbidden, NoResponse
from fencepost.models.jobs import AMBIGUOUS_NAME, JOB_HAS_NO_RUN, JobForm
from fencepost.models.runs import ShowForm
from fencepost.runner.ids import NAME, SCHEDULE_PREFIX, job_id
from fencepost.schedules.file_text import file_text


def register(commands: Commands) -> None:
    description = (
        "Show a run, a job, or a schedule's or endpoint's definition. Definitions are printed in the format "
        "that `apply` reads."
    )
    show = add_read(commands, "show", description, _show)
    show.add_argument(
        "run",
        metavar="RUN|NS/NAME",
        type=text_argument,
        help="run ID or its last 8 digits, or the name of a one-off job, schedule or endpoint",
    )


def _show(arguments: Namespace, shell: Shell) -> Exit:
    """Print a run's details, a job without a run, or the definition if the name is that of a schedule or endpoint."""
    namespace, _, name = arguments.run.partition("/")
    bare = name.removeprefix(SCHEDULE_PREFIX)
    may_be_defined, run, no_run = bool(NAME.fullmatch(namespace) and NAME.fullmatch(bare)), None, None
    try:
        run = shell.client.read(api.run(arguments.run))
    except Failure as error:
        if error.code == JOB_HAS_NO_RUN:
            return shell.show(arguments, read_job(arguments.run, shell), job_fields)
        if not may_be_defined or error.code == AMBIGUOUS_NAME or isinstance(error, NoResponse):
            raise
        no_run = error
    if run is None or (may_be_defined and not is_of_job(run.value)):
        try:
            return _show_definition(arguments, shell, f"{namespace}/{bare}", None if run is None else run.value)
        except Failure as error:
            if no_run is not None and no_run.code == error.code == "no_such_schedule":
                raise no_run from None  # it also mentions jobs
            raise
    job = None if arguments.json else _read_job_of(run.value, shell)
    return shell.show(arguments, run, partial(run_details_text.run, job=job))


def _read_job_of(run: ShowForm, shell: Shell) -> JobForm | None:
    """Fetch the one-off job that a run belongs to, for its task and arguments; None if there is none to show."""
    if not is_of_job(run) or run.endpoint:
        return None
    try:
        job = shell.client.read(api.job(namespace=run.namespace, id=job_id(run.schedule))).value
    except Failure as error:
        shell.warn(f"cannot read the job's task and arguments: {error}")
        return None
    return job if job.run_id == run.run_id else None  # the ID of an expired job may have been used again


def _show_definition(arguments: Namespace, shell: Shell, name: str, latest: ShowForm | None) -> Exit:
    """Print a definition as TOML and its latest run on stderr, or only the definition with --json."""
    try:
        result = shell.client.read(api.definition(name))
    except Forbidden as error:
        hint = "`fencepost schedules`, `next`, `why` and `runs` show a schedule without its target"
        raise Failure(f"{error}; {hint}") from error
    definitions, comment = result.json.get("schedules"), ""
    if definitions and not arguments.json:
        comment = _comment_on_defaults(shell, name, is_undeclared=any("required" not in each for each in definitions))
    use_utf8_stdout()
    try:  # decode strictly: a file that dropped unknown keys would reset them when applied
        shell.show(arguments, result, lambda _: comment + file_text(result.json))
    except TypeError as error:
        raise UnexpectedResponse(error) from error
    if latest is not None and not arguments.json:
        shell.warn(f"latest run: {latest.state}; see `fencepost show {latest.run_id}`")
    return Exit.DONE


def _comment_on_defaults(shell: Shell, name: str, *, is_undeclared: bool) -> str:
    """Describe a pending cutover, and the defaults that depend on other keys and must go on following those."""
    try:
        schedules = shell.client.read(api.schedules(schedule=name)).value
    except Failure as error:
        shell.warn(f"cannot read its defaults: {error}")
        return ""
    lines = []
    for each in schedules:
        if is_undeclared and each.required:
            lines.append("# required: yes, as its task declares\n")
        elif is_undeclared:
            lines.append(f"# required: {'yes' if each.required_by_default else 'no'}, by default\n")
        if each.latest_start:
            lines.append(f"# catch_up.window: {each.latest_start}, by default\n")
        if each.cutover:
            lines.append(f"# cutover: {describe_cutover(each.cutover)}\n")
    return "".join(lines)
