"""The interfaces of the previous release that this one removes or changes on purpose. The changelog has the step for each.

Under the kind of a snapshot (`surface-KIND.txt`), map a regular expression to what users gain. It is matched against the
start of each missing line, and must match at least one. Empty these tables when a release is frozen.
"""

_KILLED_PROCESSES = {r".*(200|answer|-> )\.killed_processes\b": "no list that only workers before 0.12.0 could fill"}
_CAUTION_FACTS = {
    r".*\.reasons(\[\])?\.(before_rewind|duration_s|command|holder)\b": "one verdict, with rows of evidence"
}

_STATUS_LISTS = {
    r".*\bstatus\b.*\.(failing_tasks|restored|is_restored)\b": "a status lists failed work once, and searches no restore"
}

INTENDED_BREAKS: dict[str, dict[str, str]] = {
    "declared": {
        **_CAUTION_FACTS,
        **_KILLED_PROCESSES,
        **_STATUS_LISTS,
        r".*(/resolve/range 200|\.resolve_range\(\))\.warnings": "no warning that `max_runs` has made needless",
        r"python fencepost\.Resolve(Range|Period)Result(\.|\((5: )?)warnings": "likewise; a period keeps its own",
        r".*/v1/status 200\.unsuccessful_jobs\.needs_single_rerun": "a status works out no advice for each task",
        r"cli restore --freeze": "no option that has no effect",
    },
    "observed": {
        **_CAUTION_FACTS,
        r"cli show \S+ --json -> \.schedules\[\]\.catch_up\.window_s": "an export keeps the default window",
        **_KILLED_PROCESSES,
        **_STATUS_LISTS,
    },
    "columns": {
        r"(events|show \S+|unknown) -> table (AT, column (09|10)|N, column (08|09|10|11)|SCHEDULE, column (07|08|09|10))": (
            "no columns of internal counters"
        ),
        r"status -> table WORKER, column (04|05)": "no columns of internal counters",
    },
    "mcp": {
        **_CAUTION_FACTS,
        **_KILLED_PROCESSES,
        **_STATUS_LISTS,
        r"decisions \{\} -> \.answer\[\]\.advice\.guidance\.": "its commands are in `next_step`, with the same label",
    },
    "chart": {},
}
