"""Times how long APScheduler 3 on PostgreSQL takes to start a burst of jobs. Runs in the peers' environment.

Usage: python -m bench.peers.apscheduler_dates SOCKET_DIRECTORY JOBS. Prints seconds.
"""

import sys
import time
from datetime import UTC, datetime

from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.background import BackgroundScheduler

POLL_S = 0.01
start_times_s: list[float] = []


def record_start() -> None:
    """Append the current Unix time to the global `start_times_s`. This is the benchmark job."""
    start_times_s.append(time.time())


def start_paused_scheduler(socket_folder: str, options: str = "") -> BackgroundScheduler:
    """Start and return a paused scheduler with a PostgreSQL job store and the default ten job threads.

    `options` is appended to the database URL.
    """
    store = SQLAlchemyJobStore(f"postgresql+psycopg://postgres@/postgres?host={socket_folder}{options}")
    scheduler = BackgroundScheduler(jobstores={"default": store}, timezone=UTC)
    scheduler.start(paused=True)
    return scheduler


def insert_jobs(socket_folder: str, jobs: int) -> None:
    """Store due jobs with asynchronous commits, since insertion is not measured.

    This scheduler is left paused, because shutting it down would run due jobs.
    """
    loader = start_paused_scheduler(socket_folder, "&options=-csynchronous_commit%3Doff")
    due = datetime.now(UTC)
    for n in range(jobs):
        loader.add_job(record_start, "date", run_date=due, misfire_grace_time=None, id=str(n))


def main() -> None:
    """Store due jobs as argv specifies, resume a scheduler, and print the seconds until the last job starts."""
    socket_folder, jobs = sys.argv[1], int(sys.argv[2])
    insert_jobs(socket_folder, jobs)
    scheduler = start_paused_scheduler(socket_folder)
    start_s = time.time()
    scheduler.resume()
    while len(start_times_s) < jobs:
        time.sleep(POLL_S)
    print(max(start_times_s) - start_s)


if __name__ == "__main__":
    main()
