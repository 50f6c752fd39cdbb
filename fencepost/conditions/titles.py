"""What each condition is about, in words, for a message that has no finding to quote, such as an all-clear."""

from typing import Final

from fencepost.conditions.definition import condition_of

TITLES: Final = {
    "backup_old": "no recent backup",
    "calendar_ending": "a calendar that is running out",
    "certificate": "an expiring certificate",
    "clock_behind": "clocks behind the recorded time",
    "clock_skew": "clocks that disagree",
    "clock_stepped": "a jump of the clocks",
    "console_certificate": "an expiring console certificate",
    "console_down": "a console that is down",
    "definitions_refused": "definitions that were refused",
    "disk_full": "a full disk",
    "disk_low": "a nearly full disk",
    "disk_not_accepted": "a replacement voter that is not accepted",
    "endpoint": "failing webhook deliveries",
    "failing": "failing work",
    "frozen": "a frozen cluster",
    "job_ids_forgotten": "forgotten job IDs",
    "late": "late required work",
    "leftover_work": "work left running by a task",
    "long_wait": "long waits for a slot",
    "mixed_restores": "voters from different restores",
    "more_problems": "further problems",
    "never_applied": "declared schedules that were never applied",
    "no_console": "no working console",
    "no_owner": "a cluster without an owner",
    "no_workers": "no connected worker",
    "not_ready": "a voter that is not ready",
    "notification": "undelivered notifications",
    "outstanding": "work that needs a decision",
    "overloaded": "an overloaded namespace",
    "past_timeout": "a task running past its timeout",
    "pause_overdue": "an overdue pause",
    "paused_schedules": "paused schedules",
    "pool_denied": "a pool that a worker may not serve",
    "pool_stalled": "a pool without a ready worker",
    "quota": "a nearly exhausted quota",
    "replacement_not_connected": "a replacement voter that has not connected",
    "required_unpaged": "required work that no rule pages for",
    "rollback": "a rollback of the cluster's history",
    "rollback_reported": "a worker's report of lost history",
    "snapshot_space": "too little disk space for snapshots",
    "stranded": "work that no worker can run",
    "task_helper": "a helper left running by a task",
    "tzdata_mismatch": "differing time zone data",
    "unresolved": "runs with an unknown outcome",
    "untracked_pod": "a pod that is not on record",
    "upgrading": "an unfinished upgrade",
    "version_held": "a pin on the cluster version",
    "voter_behind": "a voter that is behind",
    "voter_unreachable": "an unreachable voter",
    "worker_certificate": "an expiring worker certificate",
    "worker_cut_off": "a worker cut off from the owner",
    "worker_disk": "a worker's nearly full disk",
    "worker_failing": "a worker that fails its runs",
    "worker_no_capacity": "a worker without slots",
    "worker_out_of_contact": "a worker out of contact",
    "worker_refused": "a refused worker",
}


def title_of(name: str) -> str:
    """Return a condition's title. An alert that another release opened may have a name that this one lacks."""
    return TITLES.get(condition_of(name), name.replace("_", " "))
