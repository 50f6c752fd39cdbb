"""The permissions of every route, on all listeners and on a runner's standard input.

Listeners serve only these routes, and the console forwards only those marked `remote`.
`docs/reference/permissions.md` is generated from these tables.
"""

from collections.abc import Mapping
from typing import Final

from fencepost.cluster.http.access import VOTERS, Access, NamespaceScope
from fencepost.cluster.http.auth import INVITED

VIEWER: Final = "viewer"
INSPECTOR: Final = "inspector"
"""A viewer that may also read job output."""
READ_ONLY_ROLES: Final = frozenset({VIEWER, INSPECTOR})
BROWSER_ROLES: Final = READ_ONLY_ROLES | {"operator"}
"""The roles whose invitations the console redeems, and whose tokens a single sign-on proxy may supply."""
ROLES: Final = ("operator", "recovery", INSPECTOR, VIEWER, "worker", "cluster", INVITED)
GRANTABLE_ROLES: Final[Mapping[str, tuple[str, ...]]] = frozendict(
    {"operator": ("operator", INSPECTOR, VIEWER, "worker"), "recovery": ("recovery",)}
)
"""The roles that each role may grant and revoke. Only recovery staff can grant the right to attest."""
JOIN: Final = "/v1/join"

_READERS: Final = READ_ONLY_ROLES | {"operator", "recovery"}
_OPERATOR: Final = frozenset({"operator"})
_RECOVERY: Final = frozenset({"recovery"})

_WORKERS: Final = Access(frozenset({"worker"}), NamespaceScope.PER_ITEM)
_HEALTH_CHECK: Final = Access(_READERS, NamespaceScope.UNRESTRICTED, stdin=True)
_READ: Final = Access(_READERS, NamespaceScope.OWN, stdin=True, remote=True)
_INVITED: Final = Access(frozenset({INVITED}), NamespaceScope.UNRESTRICTED)
_MANAGE_CREDENTIALS: Final = Access(frozenset(GRANTABLE_ROLES), NamespaceScope.CLUSTER_WIDE)
_CHANGE_NAMED: Final = Access(_OPERATOR, NamespaceScope.NAMED, stdin=True, remote=True)
_CHANGE_FOUND: Final = Access(_OPERATOR, NamespaceScope.OWN, stdin=True, remote=True)
_RESOLVE_RUNS: Final = Access(_OPERATOR | _RECOVERY, NamespaceScope.OWN, stdin=True, remote=True)
"""Recovery staff may resolve only Quiesced runs, which the operation checks."""
_CHANGE_ALL: Final = Access(_OPERATOR, NamespaceScope.CLUSTER_WIDE, stdin=True)

RoutePermissions = Mapping[tuple[str, str], Access]
"""Permissions by method and route pattern."""

CLUSTER: Final[RoutePermissions] = frozendict(
    {
        ("GET", "/cluster/raft"): VOTERS,
        ("GET", "/cluster/status"): VOTERS,
        ("GET", "/cluster/data/{table}"): VOTERS,
        ("GET", "/cluster/invitations"): VOTERS,
        ("POST", "/cluster/refusals"): VOTERS,
        ("POST", "/cluster/admission"): VOTERS,  # the worker is then checked against ADMISSION
        ("*", "/cluster/relay"): VOTERS,  # the original caller is then checked against MANAGEMENT
    }
)
ADMISSION: Final[RoutePermissions] = frozendict(
    {
        ("POST", "/v1/poll"): _WORKERS,
        ("POST", "/v1/permits"): _WORKERS,
        ("POST", "/v1/fences"): _WORKERS,
        ("POST", "/v1/reports"): _WORKERS,
        ("POST", "/v1/outputs"): _WORKERS,
        ("POST", JOIN): _INVITED,  # a new host reaches this listener
    }
)
CERTIFICATES: Final[RoutePermissions] = frozendict(
    {("POST", "/v1/certificate"): Access(frozenset({"worker"}), NamespaceScope.UNRESTRICTED)}
)
"""On the admission listener, too."""
SCOPE: Final[RoutePermissions] = frozendict(
    {("GET", "/v1/scope"): Access(frozenset({"worker"}), NamespaceScope.UNRESTRICTED)}
)
OWNER_WATCH: Final[RoutePermissions] = frozendict(
    {("GET", "/v1/owner"): Access(frozenset({"worker", INVITED}), NamespaceScope.UNRESTRICTED)}
)
VOTER_JOIN: Final[RoutePermissions] = frozendict(
    {("POST", "/v1/voters/join"): _INVITED, ("POST", "/v1/voters/join/disk"): _INVITED}
)
"""On the admission listener of the voter that issued the invitation."""
VOTER_INVITE: Final[RoutePermissions] = frozendict(
    {
        ("POST", "/v1/voters/invite"): Access(_OPERATOR, NamespaceScope.CLUSTER_WIDE),
        ("GET", "/v1/voters/invitations"): _MANAGE_CREDENTIALS,
    }
)
"""On the management listener. They are never relayed, and inviting also needs a credential from the voter's files."""
MANAGEMENT: Final[RoutePermissions] = frozendict(
    {
        ("GET", "/healthz"): _HEALTH_CHECK,
        ("GET", "/readyz"): _HEALTH_CHECK,
        ("GET", "/metrics"): Access(_READERS, NamespaceScope.OWN, stdin=True),
        ("GET", "/v1/owner"): Access(_READERS | {INVITED}, NamespaceScope.UNRESTRICTED, stdin=True, remote=True),
        ("GET", "/v1/status"): _READ,
        ("GET", "/v1/workers"): Access(_READERS, NamespaceScope.UNRESTRICTED, stdin=True, remote=True),
        ("GET", "/v1/schedules"): _READ,
        ("GET", "/v1/schedules/count"): _READ,
        ("GET", "/v1/endpoints"): _READ,
        ("GET", "/v1/notify"): _READ,
        ("GET", "/v1/history"): _READ,
        ("GET", "/v1/next"): _READ,
        ("GET", "/v1/upcoming"): _READ,
        ("GET", "/v1/why"): _READ,
        ("GET", "/v1/runs"): _READ,
        ("GET", "/v1/runs/{id}"): _READ,
        ("GET", "/v1/jobs"): _READ,
        ("GET", "/v1/job"): _READ,
        ("GET", "/v1/tasks"): _READ,
        ("GET", "/v1/unfinished"): _READ,
        ("GET", "/v1/decisions"): _READ,
        ("GET", "/v1/matches"): _READ,
        ("GET", "/v1/deliveries"): _READ,
        ("GET", "/v1/events"): _READ,
        ("GET", "/v1/unknown"): _READ,
        ("GET", "/v1/restored"): _READ,
        # A command's output and arguments may contain secrets.
        ("GET", "/v1/runs/{id}/output"): Access(_READERS - {VIEWER}, NamespaceScope.OWN, stdin=True, remote=True),
        ("GET", "/v1/schedules/{namespace}/{name}"): _CHANGE_FOUND,
        ("GET", "/v1/definitions"): _CHANGE_FOUND,
        ("POST", "/v1/apply"): _CHANGE_NAMED,
        ("POST", "/v1/delete"): _CHANGE_NAMED,
        ("POST", "/v1/enable"): _CHANGE_NAMED,
        ("POST", "/v1/disable"): _CHANGE_NAMED,
        ("POST", "/v1/trigger"): _CHANGE_NAMED,
        ("POST", "/v1/jobs"): _CHANGE_NAMED,
        ("POST", "/v1/jobs/batch"): _CHANGE_NAMED,
        ("POST", "/v1/jobs/reschedule"): _CHANGE_NAMED,
        ("POST", "/v1/jobs/cancel"): _CHANGE_NAMED,
        ("POST", "/v1/backfill"): _CHANGE_NAMED,
        ("POST", "/v1/endpoints/delete"): _CHANGE_NAMED,
        ("POST", "/v1/endpoints/enable"): _CHANGE_NAMED,
        ("POST", "/v1/cancel"): _CHANGE_FOUND,
        ("POST", "/v1/rerun"): _CHANGE_FOUND,
        ("POST", "/v1/cancel/batch"): _CHANGE_FOUND,
        ("POST", "/v1/rerun/batch"): _CHANGE_FOUND,
        ("POST", "/v1/retry-now"): _CHANGE_FOUND,
        ("POST", "/v1/retry-now/batch"): _CHANGE_FOUND,
        ("POST", "/v1/redeliver"): _CHANGE_FOUND,
        ("POST", "/v1/resolve"): _RESOLVE_RUNS,
        ("POST", "/v1/resolve/batch"): _RESOLVE_RUNS,
        ("POST", "/v1/resolve/period"): _CHANGE_NAMED,
        ("POST", "/v1/resolve/range"): _CHANGE_NAMED,
        ("POST", "/v1/apply/refusal"): _CHANGE_ALL,
        ("POST", "/v1/freeze"): _CHANGE_ALL,
        ("POST", "/v1/unfreeze"): _CHANGE_ALL,
        ("POST", "/v1/drain"): _CHANGE_ALL,
        ("POST", "/v1/undrain"): _CHANGE_ALL,
        ("POST", "/v1/clock/accept"): _CHANGE_ALL,
        ("POST", "/v1/clock/rewind"): _CHANGE_ALL,
        ("GET", "/v1/backup"): Access(_OPERATOR, NamespaceScope.CLUSTER_WIDE),  # it contains all data
        ("POST", "/v1/backup"): Access(_OPERATOR, NamespaceScope.CLUSTER_WIDE),
        ("POST", "/v1/voters/replace"): Access(_OPERATOR, NamespaceScope.CLUSTER_WIDE),
        ("POST", "/v1/attest"): Access(_RECOVERY, NamespaceScope.OWN),
        ("POST", "/v1/attest/host"): Access(_RECOVERY, NamespaceScope.OWN),
        ("POST", "/v1/attest/incarnation"): Access(_RECOVERY, NamespaceScope.OWN),
        ("POST", "/v1/attest/restored/batch"): Access(_RECOVERY, NamespaceScope.OWN),
        ("GET", "/v1/credentials"): Access(_READERS - READ_ONLY_ROLES, NamespaceScope.CLUSTER_WIDE, stdin=True),
        ("POST", "/v1/credentials/add"): _MANAGE_CREDENTIALS,
        ("POST", "/v1/credentials/rotate"): _MANAGE_CREDENTIALS,
        ("POST", "/v1/credentials/revoke"): _MANAGE_CREDENTIALS,
        ("POST", "/v1/credentials/pools"): _MANAGE_CREDENTIALS,
        ("POST", JOIN): _INVITED,  # any voter passes it on to the owner
    }
)
PROBES: Final[RoutePermissions] = frozendict(
    {
        ("GET", "/healthz"): Access(frozenset(), NamespaceScope.UNRESTRICTED, anyone=True),
        ("GET", "/readyz"): Access(frozenset(), NamespaceScope.UNRESTRICTED, anyone=True),
        ("GET", "/metrics"): Access(
            frozenset({VIEWER}), NamespaceScope.OWN
        ),  # keeps privileged tokens off this listener
    }
)
"""For the optional `listen.probes` listener."""
LEADER_CHECK_PATH: Final = "/readyz/leader"
LEADER_CHECK: Final[RoutePermissions] = frozendict({("GET", LEADER_CHECK_PATH): PROBES["GET", "/readyz"]})
"""For the console on a voter's host, which has no token."""
LISTENERS: Final[Mapping[str, RoutePermissions]] = frozendict(
    {
        "cluster": CLUSTER,
        "admission": {**ADMISSION, **CERTIFICATES, **SCOPE, **OWNER_WATCH, **VOTER_JOIN},
        "management": {**MANAGEMENT, **VOTER_INVITE, **LEADER_CHECK},
        "probes": PROBES,
    }
)
