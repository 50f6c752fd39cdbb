"""The pages, in menu order. Each module loads the data for one template."""

from typing import Final

from fencepost.console.pages.changes import changes
from fencepost.console.pages.cluster import cluster
from fencepost.console.pages.decisions import decisions
from fencepost.console.pages.deliveries import deliveries
from fencepost.console.pages.jobs import job, jobs
from fencepost.console.pages.now import now
from fencepost.console.pages.page import File, Page
from fencepost.console.pages.review import review
from fencepost.console.pages.run import run, run_output
from fencepost.console.pages.runs import runs
from fencepost.console.pages.schedule import schedule
from fencepost.console.pages.schedules import schedules
from fencepost.console.pages.unknown import unknown
from fencepost.console.panels.output import download

PAGES: Final = (
    Page("", "now.html", now, "Now"),
    Page("unknown", "unknown.html", unknown, "Unknown"),
    Page("decisions", "decisions.html", decisions),
    Page("review", "review.html", review),
    Page("schedules", "schedules.html", schedules, "Schedules"),
    Page("schedules/{namespace}/{name}", "schedule.html", schedule),
    Page("runs", "runs.html", runs, "Runs"),
    Page("runs/{id}", "run.html", run),
    Page("runs/{id}/output", "output.html", run_output),
    Page("deliveries", "deliveries.html", deliveries, "Deliveries"),
    Page("cluster", "cluster.html", cluster, "Cluster"),
    Page("changes", "changes.html", changes, "Changes"),
    Page("jobs", "jobs.html", jobs, "Jobs"),
    Page("jobs/show", "job.html", job),
)
FILES: Final = (File("runs/{id}/raw", download),)
