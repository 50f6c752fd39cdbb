"""The interfaces of the previous release that this one removes or changes on purpose. The changelog has the step for each.

Under the kind of a snapshot (`surface-KIND.txt`), map a regular expression to what users gain. It is matched against the
start of each missing line, and must match at least one. Empty these tables when a release is frozen.
"""

_REMOVED_FIELDS = {
    r".*\.run_command\b": "the remaining `action.command` has a mark, so a stale command repeats nothing",
    r".*\.superseded$": "no field that is always false",
}
_TICK_S = {r".*timing\.tick_s$": "one name for `commit_delay_s`"}
_CLI_ONLY = "standard input has exactly the commands and options of the CLI"
_DEPRECATED_FORMS = {
    r'(cli attest \$a 1 --attester|stdin \{"command": "attest)': "a script attests only a revision that its author saw",
    r"stdin (\?|list --limit 1|events \$a|schedules --limit 1|.*--catch_up|status --credential \S+) ->": _CLI_ONLY,
    r'stdin \{"command": "(list|schedules|unknown|clock)", "(limit|after|action)"': _CLI_ONLY,
    r"stdin .* -> \.(problem\.about|more\.(command|limit))": "a reply states each fact once",
    r'stdin \{"command": "nonsense"\} -> \.problem\.(status|title)$': "no HTTP status is invented for a local error",
    r'stdin \{"command": "help"\} -> \.command$': "a reply names only a command that ran",
    r'stdin \{"command": "backfill".*"dry_run": true\} -> \.key$': "only a change has a key",
}

INTENDED_BREAKS: dict[str, dict[str, str]] = {
    "declared": {
        **_REMOVED_FIELDS,
        **_TICK_S,
        r"import fencepost\.errors\.Mistake$": "one name for `InputError`",
    },
    "observed": {
        **_REMOVED_FIELDS,
        **_TICK_S,
        **_DEPRECATED_FORMS,
    },
    "columns": {},
    "mcp": {
        **_REMOVED_FIELDS,
        **_TICK_S,
    },
    "chart": {},
}
