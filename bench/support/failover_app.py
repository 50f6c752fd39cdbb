"""The application of the `failover` benchmark: its tasks and, when run as a program, its clients.

Each trial has a folder, in which the application records what it sees. It runs until the file `stop` appears there.
"""

import itertools
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import fencepost

NAMESPACE: Final = "bench"
INTERVAL_S: Final = 0.1
TICKS: Final = 1_000
LONG_RUNS: Final = 3
WAIT_S: Final = 90


def record(trial: str, name: str, value: object) -> None:
    with Path(trial, name).open("a", encoding="utf-8") as file:
        file.write(json.dumps(value) + "\n")


def record_time(trial: str, name: str) -> None:
    record(trial, name, time.monotonic())


def record_effect(trial: str, job_id: str) -> None:
    record(trial, "effects", job_id)


def run_until_stop(trial: str) -> None:
    record_time(trial, "long-runs")
    while not Path(trial, "stop").exists():
        time.sleep(INTERVAL_S)


def submit_until_stop(config: str, trial: str, name: str, shared: fencepost.Client | None) -> list[str]:
    """Submit jobs with the shared client, or each with a new one. Record the delays, and return the accepted IDs."""
    accepted = []
    for number in itertools.count():
        if Path(trial, "stop").exists():
            break
        job_id = f"{trial}-{name}-{number}"
        started_s = time.monotonic()
        with ExitStack() as stack:
            client = shared or stack.enter_context(fencepost.Client.from_config(config))
            try:
                client.submit("effect", namespace=NAMESPACE, id=job_id, args={"trial": trial, "job_id": job_id})
                accepted.append(job_id)
            except fencepost.ClientError as error:
                record(trial, "errors", f"{name}: {error}")
        record(trial, name, time.monotonic() - started_s)
        time.sleep(INTERVAL_S)
    return accepted


def submit_background_jobs(client: fencepost.Client, trial: str) -> list[fencepost.Job]:
    """Submit the jobs that measure the workers, in advance so that they do not depend on the clients' failover."""
    tick = {"trial": trial, "name": "starts"}
    ticks = {f"{trial}-tick-{n}": fencepost.NewJob("tick", tick, delay=(n + 1) * INTERVAL_S) for n in range(TICKS)}
    client.submit_many(ticks, namespace=NAMESPACE)
    client.submit("first", namespace=NAMESPACE, id=f"{trial}-first", args={"trial": trial, "name": "first-job"})
    long_runs = {f"{trial}-long-{n}": fencepost.NewJob("long", {"trial": trial}) for n in range(LONG_RUNS)}
    return list(client.submit_many(long_runs, namespace=NAMESPACE).values())


def main(config: str, trial: str) -> None:
    with fencepost.Client.from_config(config) as client, ThreadPoolExecutor() as pool:
        manual = {"trial": trial, "job_id": "triggered"}
        client.put_schedule(f"{NAMESPACE}/{trial}", task="effect", args=manual, manual=True)
        long_runs = submit_background_jobs(client, trial)
        connected = pool.submit(submit_until_stop, config, trial, "connected", client)
        new = pool.submit(submit_until_stop, config, trial, "new", None)
        for job_id in connected.result() + new.result():
            client.job(job_id, namespace=NAMESPACE).wait(WAIT_S)
            record(trial, "accepted", job_id)
        client.cancel_many(namespace=NAMESPACE, task="tick", state="Scheduled")
        for job in long_runs:
            run_id = job.wait(WAIT_S).run_id
            assert run_id is not None, "a finished job has a run"
            if any(event.to_state == "Unknown" for event in client.get_run(run_id).events):
                record(trial, "unknown", run_id)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])
elif os.environ.get("BENCH_PROCESS") == "worker":
    fencepost.task("tick")(record_time)
    fencepost.task("effect")(record_effect)
    fencepost.task("long")(run_until_stop)
elif os.environ.get("BENCH_PROCESS") == "worker2":
    fencepost.task("first")(record_time)
