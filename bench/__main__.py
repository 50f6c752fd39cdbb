"""Run benchmark scenarios and print the results as Markdown."""

import shlex
import signal
import sys
import tempfile
from argparse import ArgumentDefaultsHelpFormatter, ArgumentParser, BooleanOptionalAction, Namespace
from collections.abc import Collection
from pathlib import Path

from bench.peers import comparison, etcd
from bench.scenarios import (
    advance_cost,
    against,
    apply_cost,
    backlog,
    blocked_work,
    bulk,
    busy_host,
    cli_start,
    cold_start,
    commands,
    consoles,
    dev_loop,
    disk_stall,
    dry_run,
    each_second,
    election,
    failed_backlog,
    failover,
    features,
    filtered_lists,
    first_question,
    footprint,
    groups,
    idle,
    idle_workers,
    late,
    listing,
    next_run,
    once_cost,
    outstanding,
    overload,
    path,
    pods,
    read_cost,
    realistic,
    recover,
    required_schedules,
    restart,
    restore,
    retained,
    round_trip,
    run_cost,
    schedule_burst,
    schedules,
    second_namespace,
    soak,
    stalls,
    stored_jobs,
    submit_cost,
    submit_many,
    submit_to_result,
    task_starts,
    throughput,
    tls,
    voter_memory,
    waiting,
    webhooks,
    worker_kills,
    worker_start,
)
from bench.support import builds, host, rig
from bench.support.budget import time_limit
from bench.support.delays import THREE_ZONES, Condition
from bench.support.jobs import Workload
from bench.support.processes import Failed
from bench.support.submit import CLIENTS
from bench.support.table import print_line

SLOTS = 200
TASK_SLOTS = 1_000
DEFAULT_SCENARIOS = ("throughput", "election", "bulk", "restore", "restart", "calendar")
TARGET_SCENARIOS = (
    "second-namespace",
    "idle-workers",
    "disk-stall",
    "embedded",
    "submit-to-start",
    "few-slots",
    "many-slots",
    "schedule-burst",
    "undelayed",
    "apply-stall",
    "busy-host",
    "realistic",
)
SCALING_SCENARIOS = (
    "filtered-lists",
    "blocked-work",
    "groups",
    "submit-scaling",
    "stored-jobs",
    "large-burst",
    "outstanding",
    "late",
)
SUBMISSION_SCENARIOS = ("submit-cost", "read-cost", "submit-many", "submit-to-result", "group-locks", "round-trip")
OPTIONAL_SCENARIOS = (
    "submissions",
    *SUBMISSION_SCENARIOS,
    "scaling",
    *SCALING_SCENARIOS,
    "targets",
    *TARGET_SCENARIOS,
    "failover",
    "worker-kills",
    "path",
    "overload",
    "backlog",
    "stalls",
    "failed-backlog",
    "tls",
    "consoles",
    "console-retained",
    "commands",
    "webhooks",
    "idle",
    "footprint",
    "dev-loop",
    "each-second",
    "schedules",
    "required-schedules",
    "once-cost",
    "apply-cost",
    "test-client",
    "features",
    "cli-start",
    "listing",
    "dry-run",
    "recover",
    "first-question",
    "cold-start",
    "million-jobs",
    "voter-memory",
    "worker-start",
    "soak",
    "retained",
    "run-cost",
    "waiting",
    "task-starts",
    "pods",
)


def parse_arguments() -> Namespace:
    """Parse the command line; exit with a usage error for an unknown scenario."""
    parser = ArgumentParser(prog="python -m bench", description=__doc__, formatter_class=ArgumentDefaultsHelpFormatter)
    parser.add_argument(
        "scenarios",
        nargs="*",
        metavar="SCENARIO",
        help=f"any of {', '.join(DEFAULT_SCENARIOS)}, {', '.join(OPTIONAL_SCENARIOS)}; by default, the first {len(DEFAULT_SCENARIOS)}",
    )
    parser.add_argument("--repeats", type=int, default=5, help="throughput, retained: rounds")
    parser.add_argument("--seconds", type=float, default=2.0, help="throughput, restart: seconds per measurement")
    parser.add_argument("--warm", type=float, default=0.7, help="warm-up seconds before each measurement")
    parser.add_argument("--faults", type=int, default=5, help="election: repetitions of each fault")
    parser.add_argument("--rows", type=int, default=100_000, help="restart: rows of state")
    parser.add_argument("--restarts", type=int, default=3, help="restart: repetitions")
    parser.add_argument("--questions", type=int, default=100, help="calendar: lookups per expression")
    parser.add_argument("--pulses", type=int, default=200, help="schedules: turns per size")
    parser.add_argument("--minutes", type=float, default=10.0, help="soak, each-second: duration")
    parser.add_argument("--retained", type=int, default=1_000_000, help="retained, console-retained: stored runs")
    parser.add_argument("--admissions", type=int, default=1_000, help="retained: admissions per round")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of path and other comparisons, within --budget")
    parser.add_argument("--burst", type=int, default=3_000, help="path, tls, *-burst: jobs due at once")
    parser.add_argument("--many", type=int, default=10_000, help="path: size of the larger burst; 0 skips it")
    parser.add_argument("--late", type=int, default=10, help="path, webhooks: seconds per latency measurement")
    parser.add_argument("--load", type=int, default=800, help="consoles, each-second: jobs per second")
    parser.add_argument("--loads", type=int, nargs="+", default=[500, 1_000, 3_000], help="overload: schedule counts")
    parser.add_argument("--duration", type=int, default=40, help="overload, console-retained: seconds per measurement")
    parser.add_argument(
        "--slots",
        type=int,
        help=f"worker slots; if unset, {TASK_SLOTS} for overload, 8 for commands, otherwise {SLOTS}",
    )
    parser.add_argument("--tasks", action=BooleanOptionalAction, default=True, help="path: real tasks or a stub engine")
    parser.add_argument("--commands", type=int, default=2_000, help="commands: commands per round")
    parser.add_argument("--deliveries", type=int, default=2_000, help="webhooks: deliveries per round")
    parser.add_argument(
        "--idle", type=int, default=20, help="idle, dev-loop, waiting, pods, required-schedules: seconds"
    )
    parser.add_argument("--matches", type=int, default=10_000, help="bulk: jobs to cancel, and to rerun; restore: runs")
    parser.add_argument("--failed", type=int, default=5_000, help="recover, first-question: failed jobs")
    parser.add_argument("--due", type=int, default=10_000, help="backlog: jobs due at once")
    parser.add_argument("--waiting", type=int, default=5_000, help="waiting: attempts of each kind")
    parser.add_argument("--pods", type=int, default=1_000, help="pods: running pods")
    parser.add_argument("--budget", type=int, default=590, help="overall timeout in seconds; 0 for none")
    parser.add_argument("--folder", help="working directory on a real disk, instead of the temporary directory")
    parser.add_argument("--no-etcd", action="store_true", help="skip etcd")
    parser.add_argument("--no-peers", action="store_true", help="path, submissions: skip all peers")
    parser.add_argument("--peers", nargs="+", choices=comparison.NAMES, default=comparison.NAMES, help="peers to run")
    parser.add_argument("--peer-timeout", type=int, default=240, help="path: seconds allowed per peer and round")
    parser.add_argument("--runs", type=int, nargs="+", default=[200_000], help="cold-start: numbers of retained runs")
    parser.add_argument("--listed", type=int, default=100_000, help="listing: number of schedules")
    parser.add_argument("--required", type=int, nargs="+", default=[10_000, 100_000], help="required-schedules: sizes")
    parts = required_schedules.PARTS
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts, help="required-schedules: what to run")
    parser.add_argument("--ledger-rows", type=int, default=1_000_000, help="worker-start: rows in the ledger")
    _add_target_arguments(parser)
    _add_submission_arguments(parser)
    options = parser.parse_args()
    if not set(options.scenarios) <= {*DEFAULT_SCENARIOS, *OPTIONAL_SCENARIOS}:
        parser.error(f"unknown scenario; choose from {', '.join((*DEFAULT_SCENARIOS, *OPTIONAL_SCENARIOS))}")
    return options


def _add_target_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--against",
        metavar="COMMIT",
        help="compare with this commit in submit-cost, submit-to-*, *-slots, schedule-burst, undelayed, worker-kills,"
        " apply-stall, busy-host, footprint, dev-loop, election, voter-memory, dry-run, bulk, once-cost, test-client,"
        " cli-start, first-question and overload",
    )
    parser.add_argument(
        "--build",
        metavar="COMMIT",
        help="targets, submit-*, stored-jobs, large-burst, footprint, failover, voter-memory, dry-run, bulk,"
        " read-cost, once-cost, apply-cost, test-client, cli-start, overload: measure this commit",
    )
    outages = [fault for fault in failover.Fault if fault is not failover.Fault.NONE]
    names = ", ".join(fault.value for fault in outages)
    parser.add_argument("--outages", nargs="+", type=failover.Fault, default=outages, help=f"failover: any of {names}")
    parser.add_argument("--items", type=int, default=200, help="features: the smaller size, at least 10")
    parser.add_argument("--monthly", type=int, default=10_000, help="once-cost: number of schedules")
    parser.add_argument("--applied", type=int, nargs="+", default=[1_000, 10_000], help="apply-cost: sizes")
    parser.add_argument("--per", nargs="+", choices=apply_cost.PERIODS, default=["month"], help="apply-cost: periods")
    parser.add_argument("--blocked", type=int, default=100_000, help="blocked-work: waiting jobs of another task")
    parser.add_argument("--groups", type=int, default=100_000, help="groups: waiting groups")
    parser.add_argument(
        "--outstanding", type=int, default=100_000, help="outstanding, late: failed or unfinished required runs"
    )
    parser.add_argument("--stall", type=float, default=1.0, help="disk-stall, embedded: seconds")
    parser.add_argument(
        "--conditions",
        nargs="+",
        type=Condition.parse,
        default=realistic.CONDITIONS,
        metavar="FSYNC_MS/ROUND_TRIP_MS",
        help="realistic: added delays",
    )


def _add_submission_arguments(parser: ArgumentParser) -> None:
    calls = submit_to_result.CALLS
    parser.add_argument("--jobs", type=int, default=10_000, help="submissions, scaling: jobs")
    parser.add_argument("--delayed", type=int, default=1_000_000, help="million-jobs: jobs to load")
    parser.add_argument("--finished", type=int, default=200_000, help="voter-memory: jobs to run")
    parser.add_argument("--calls", nargs="+", choices=calls, default=calls, help="submit-to-result: ways to submit")
    parser.add_argument("--clients", type=int, default=CLIENTS, help="submit-to-result: processes for single, small")


def _builds(options: Namespace) -> list[builds.Build]:
    """Return the measured build, followed by that of any --against."""
    build = builds.export(options.build) if options.build else builds.CHECKOUT
    return [build, builds.export(options.against)] if options.against else [build]


def _measure_bulk_commands(options: Namespace, folder: Path, scenarios: Collection[str]) -> None:
    if "bulk" in scenarios:
        print_line("\n## Bulk cancellation and rerun\n")
        bulk.run(folder, _builds(options), options.matches)
    if "restore" in scenarios:
        print_line("\n## Attestation and rerun after a restore\n")
        restore.run(folder, options.matches)
    if "recover" in scenarios:
        print_line("\n## Recording failed jobs as done\n")
        recover.run(folder, options.failed)
    if "first-question" in scenarios:
        print_line("\n## Listing many like failures\n")
        first_question.run(folder, _builds(options), options.failed)
    if "cli-start" in scenarios:
        print_line(f"\n## CPU time of a command line, ms: median (min-max) of {options.rounds} rounds\n")
        cli_start.run(options.rounds, _builds(options))
    if "dev-loop" in scenarios:
        print_line(f"\n## The edit loop of `dev`: median (min-max) of {options.rounds} rounds\n")
        dev_loop.run(folder, options.rounds, _builds(options), options.idle)
    if "dry-run" in scenarios:
        print_line(f"\n## Dry run of {dry_run.SCHEDULES:,} changes: median (min-max) of {options.rounds} rounds\n")
        dry_run.run(folder, options.rounds, _builds(options))
    if "apply-cost" in scenarios:
        print_line(f"\n## Applying schedules with `once` and `shift`: median (min-max) of {options.rounds} rounds")
        apply_cost.run(folder, options.rounds, _builds(options)[0], options.applied, options.per)


def measure(options: Namespace, folder: Path) -> None:
    """Print the environment, then run the requested or default scenarios and print their results."""
    scenarios = options.scenarios or DEFAULT_SCENARIOS
    with_etcd = not options.no_etcd and etcd.version() is not None
    print_line("# Bench\n")
    host.print_environment(folder, shlex.join(["python", "-m", "bench", *sys.argv[1:]]))
    if not with_etcd and {"throughput", "election"} & set(scenarios):
        print_line(f"\nSkipping etcd: {'--no-etcd' if options.no_etcd else etcd.MISSING}.")
    if "throughput" in scenarios:
        print_line(
            f"\n## Throughput: median (min-max) of {options.repeats} rounds of {options.seconds:g} s, alternating"
        )
        throughput.run(folder, options.repeats, options.warm, options.seconds, with_etcd=with_etcd)
    if "election" in scenarios:
        _measure_elections(options, folder, with_etcd=with_etcd)
    _measure_bulk_commands(options, folder, scenarios)
    if "restart" in scenarios:
        print_line("\n## Restart with a large state")
        restart.run(folder, options.rows, options.restarts, options.warm, options.seconds)
    if "calendar" in scenarios:
        print_line("\n## Computing the next occurrence")
        next_run.run(options.questions)
    if "backlog" in scenarios:
        print_line(f"\n## A schedule beside a batch of jobs, on {backlog.SLOTS} slots\n")
        backlog.run(folder, options.due)
    if "stalls" in scenarios:
        print_line(f"\n## Longest stall during large requests, CPU time: median (min-max) of {options.rounds} rounds\n")
        stalls.run(folder, options.rounds)
    if "test-client" in scenarios:
        print_line(f"\n## A run in the test client: median (min-max) of {options.rounds} rounds, alternating\n")
        advance_cost.run(options.rounds, _builds(options))
    if "worker-start" in scenarios:
        print_line(
            f"\n## Worker start with {options.ledger_rows:,} ledger rows: median (min-max) of {options.rounds}\n"
        )
        worker_start.run(folder, options.ledger_rows, options.rounds)
    _measure_failover(options, folder)
    _measure_submissions(options, folder)
    _measure_targets(options, folder)
    _measure_scaling(options, folder)
    _measure_end_to_end(options, folder)
    _measure_components(options, folder)


def _measure_elections(options: Namespace, folder: Path, *, with_etcd: bool) -> None:
    print_line(f"\n## Election: median (min-max) of {options.faults}")
    if options.against:
        against.run_elections(folder, options.faults, _builds(options))
    else:
        election.run(folder, options.faults, with_etcd=with_etcd)


def _measure_failover(options: Namespace, folder: Path) -> None:
    if "failover" in options.scenarios:
        print_line("\n## Failover: the longest delays that users see, in seconds\n")
        failover.run(folder, _builds(options)[0], options.outages)
    if "failed-backlog" in options.scenarios:
        print_line(f"\n## Longest stall with a failed job in each of {failed_backlog.NAMESPACES:,} namespaces\n")
        failed_backlog.run(folder)
    if "worker-kills" in options.scenarios:
        print_line("\n## Unknown runs after worker kills\n")
        worker_kills.run(folder, _builds(options))


def _measure_submissions(options: Namespace, folder: Path) -> None:
    """Run those requested of `SUBMISSION_SCENARIOS`, or all of them for `submissions`."""
    compared = _builds(options)
    rounds, jobs = options.rounds, options.jobs
    peers = () if options.no_peers else options.peers
    systems = submit_to_result.Systems(compared, peers, options.slots or SLOTS)
    submissions = submit_to_result.submissions_for(options.calls, jobs, options.clients)
    runs = {
        "submit-cost": lambda: submit_cost.run(folder, rounds, compared, jobs),
        "read-cost": lambda: read_cost.run(folder, rounds, compared[0], jobs),
        "submit-many": lambda: submit_many.run(folder, rounds, compared[0], jobs, peers),
        "submit-to-result": lambda: submit_to_result.run(folder, rounds, systems, submissions),
        "group-locks": lambda: submit_to_result.run_groups(folder, rounds, systems, jobs),
        "round-trip": lambda: round_trip.run(folder, rounds, compared[0], jobs, peers),
    }
    for name in SUBMISSION_SCENARIOS:
        if {name, "submissions"} & set(options.scenarios):
            print_line(f"\n## {name}: median (min-max) of {rounds} rounds\n")
            runs[name]()


def _measure_targets(options: Namespace, folder: Path) -> None:
    """Run those requested of `TARGET_SCENARIOS`, or all of them for `targets`."""
    scenarios = TARGET_SCENARIOS if "targets" in options.scenarios else options.scenarios
    compared = _builds(options)
    build, rounds = compared[0], options.rounds
    runs = {
        "second-namespace": lambda: second_namespace.run(folder, rounds, build, THREE_ZONES),
        "idle-workers": lambda: idle_workers.run(folder, rounds, build),
        "disk-stall": lambda: disk_stall.run_leader(folder, rounds, build, THREE_ZONES, options.stall),
        "embedded": lambda: disk_stall.run_embedded(folder, build, THREE_ZONES, options.stall),
        "submit-to-start": lambda: against.run_submit_to_start(folder, rounds, compared),
        "few-slots": lambda: against.run_slots(folder, rounds, compared, rig.DEFAULT_SLOTS),
        "many-slots": lambda: against.run_slots(folder, rounds, compared, rig.MANY_SLOTS),
        "schedule-burst": lambda: schedule_burst.run(folder, rounds, compared, options.burst),
        "undelayed": lambda: against.run_undelayed(folder, rounds, compared),
        "apply-stall": lambda: stalls.run_with_parameters(folder, rounds, compared),
        "busy-host": lambda: busy_host.run(folder, rounds, compared),
        "realistic": lambda: realistic.run(folder, rounds, build, options.conditions),
    }
    for name in TARGET_SCENARIOS:
        if name in scenarios:
            print_line(f"\n## {name}, {build.title}: median (min-max) of {rounds} rounds\n")
            runs[name]()


def _measure_scaling(options: Namespace, folder: Path) -> None:
    """Run those requested of `SCALING_SCENARIOS`, or all of them for `scaling`, and the other large scenarios."""
    build, rounds = _builds(options)[0], options.rounds
    runs = {
        "filtered-lists": lambda: filtered_lists.run(folder, rounds),
        "outstanding": lambda: outstanding.run(folder, rounds, options.outstanding),
        "late": lambda: late.run(folder, rounds, options.outstanding),
        "blocked-work": lambda: blocked_work.run(folder, rounds, options.blocked),
        "groups": lambda: groups.run(folder, rounds, options.groups, options.jobs),
        "submit-scaling": lambda: submit_cost.run_scaling(folder, rounds, build, options.jobs),
        "stored-jobs": lambda: stored_jobs.run(folder, rounds, build, options.jobs),
        "large-burst": lambda: schedule_burst.run_scaling(folder, rounds, build, options.burst),
    }
    for name in SCALING_SCENARIOS:
        if {name, "scaling"} & set(options.scenarios):
            print_line(f"\n## {name}: median (min-max) of {rounds} rounds\n")
            runs[name]()
    if "features" in options.scenarios:
        print_line("\n## Growth of each feature's CPU time, ms")
        features.run(folder, options.items)
    if "million-jobs" in options.scenarios:
        print_line("\n## Loading delayed jobs beside a one-second schedule\n")
        stored_jobs.run_large_load(folder, options.delayed)
    if "required-schedules" in options.scenarios:
        print_line("\n## A required schedule for each customer")
        required_schedules.run(folder, options.required, options.idle, options.parts)
    if "once-cost" in options.scenarios:
        print_line(f"\n## {options.monthly:,} monthly schedules with `once`: median (min-max) of {rounds} rounds\n")
        once_cost.run(folder, rounds, _builds(options), options.monthly)
    if "console-retained" in options.scenarios:
        print_line(f"\n## Job starts beside an open console: median (min-max) of {rounds} rounds\n")
        consoles.run_retained(folder, rounds, options.retained, options.duration)
    if "voter-memory" in options.scenarios:
        print_line("\n## Voter memory by the number of finished jobs\n")
        voter_memory.run(folder, _builds(options), options.finished)


def _measure_end_to_end(options: Namespace, folder: Path) -> None:
    """Run those requested of path, overload, listing, cold-start, footprint, tls, run-cost, pods and consoles."""
    scenarios = options.scenarios
    if "path" in scenarios:
        print_line("\n## End to end: median (min-max) of alternating rounds")
        workload = Workload(
            burst=options.burst, large_burst=options.many, latency_window_s=options.late, slots=options.slots or SLOTS
        )
        peers = None if options.no_peers else comparison.set_up(options.peers, options.peer_timeout)
        path.run(folder, options.rounds, workload, peers, with_tasks=options.tasks)
    if "overload" in scenarios:
        print_line(f"\n## Overload: {options.duration} s per load\n")
        overload.run(folder, _builds(options), options.loads, options.duration, options.slots or TASK_SLOTS)
    if "listing" in scenarios:
        print_line(f"\n## Listing {options.listed:,} schedules: median (min-max) of {options.rounds}\n")
        listing.run(folder, options.listed, options.rounds)
    if "cold-start" in scenarios:
        print_line("\n## Cold start and voter replacement\n")
        cold_start.run(folder, options.runs)
    if "footprint" in scenarios:
        print_line(f"\n## Footprint of one server: median (min-max) of {options.rounds} rounds\n")
        footprint.run(folder, options.rounds, _builds(options))
    if "tls" in scenarios:
        print_line("\n## TLS overhead: median (min-max) of alternating rounds")
        workload = Workload(
            burst=options.burst, large_burst=0, latency_window_s=options.late, slots=options.slots or SLOTS
        )
        tls.run(folder, options.rounds, workload)
    if "run-cost" in scenarios:
        print_line("\n## Checkpoint cost per run\n")
        run_cost.run(folder, options.rounds)
    if "pods" in scenarios:
        print_line("\n## Following Kubernetes pods\n")
        pods.run(folder, options.pods, options.idle)
    if "consoles" in scenarios:
        print_line("\n## Console overhead: median (min-max) of alternating rounds")
        consoles.run(folder, options.rounds, options.load)


def _measure_components(options: Namespace, folder: Path) -> None:
    """Run the requested optional scenarios that `_measure_end_to_end` does not, printing a heading for each."""
    scenarios = options.scenarios
    if "commands" in scenarios:
        print_line(f"\n## Commands: median (min-max) of {options.rounds} rounds, alternating\n")
        commands.run(folder, options.rounds, options.commands, options.slots or commands.DEFAULT_SLOTS)
    if "webhooks" in scenarios:
        print_line(f"\n## Webhooks: median (min-max) of {options.rounds} rounds, alternating\n")
        webhooks.run(folder, options.rounds, options.deliveries, options.slots or SLOTS, options.late)
    if "idle" in scenarios:
        print_line("\n## Idle cluster")
        idle.run(folder, options.idle)
    if "each-second" in scenarios:
        print_line(f"\n## {options.load:,} one-second schedules for {options.minutes:g} minutes\n")
        each_second.run(folder, options.load, options.minutes)
    if "waiting" in scenarios:
        print_line("\n## Waiting attempts")
        waiting.run(folder / "waiting", options.waiting, options.idle)
    if "task-starts" in scenarios:
        print_line(f"\n## Starting a task: median of {options.rounds} rounds")
        task_starts.run(folder / "task-starts", options.rounds)
    if "schedules" in scenarios:
        print_line("\n## Many schedules: turn and takeover time")
        schedules.run(folder, options.pulses)
    if "retained" in scenarios:
        print_line(
            f"\n## Retained runs: median (min-max) of {options.repeats} rounds of {options.admissions}, alternating"
        )
        retained.run(folder, options.retained, options.repeats, options.admissions)
    if "soak" in scenarios:
        print_line("\n## Leadership under full load")
        soak.run(folder, options.minutes)


def main() -> int:
    """Run the benchmarks, always clean up, and return the exit code.

    Installs signal handlers and a `--budget` alarm that abort the run. Returns 1 on failure or timeout, and 130 on
    SIGINT, SIGTERM or SIGHUP.
    """
    options = parse_arguments()
    for signum in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, signal.default_int_handler)
    try:
        parent = host.disk_folder(options.folder)
        with (
            tempfile.TemporaryDirectory(prefix="fencepost-bench-", dir=parent) as folder,
            host.reporting_steal(),
            time_limit(options.budget, "timed out; raise --budget, or request fewer rounds, rows or scenarios"),
        ):
            measure(options, Path(folder))
    except Failed as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("\nbench: interrupted", file=sys.stderr)
        return 130
    return 0


if __name__ == "__main__":
    builds.compile_checkout()
    sys.exit(main())
