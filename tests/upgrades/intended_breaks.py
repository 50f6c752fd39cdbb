"""The interfaces of the previous release that this one removes or changes on purpose. The changelog has the step for each.

Under the kind of a snapshot (`surface-KIND.txt`), map a regular expression to what users gain. It is matched against the
start of each missing line, and must match at least one. Empty these tables when a release is frozen.
"""

INTENDED_BREAKS: dict[str, dict[str, str]] = {
    "declared": {},
    "observed": {},
    "columns": {},
    "mcp": {},
    "chart": {},
}
