"""Who may ask for what: every path of every listener, and of a runner's standard input.

A listener serves no path that is not in here. `docs/reference/authentication.md` is printed from these tables.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from fencepost.cluster.http.access import VOTERS, Access, Reach
from fencepost.cluster.http.auth import INVITED

VIEWER: Final = "viewer"
ROLES: Final = ("operator", "recovery", VIEWER, "worker", "cluster", INVITED)
HANDS_OUT: Final[Mapping[str, tuple[str, ...]]] = MappingProxyType(
    {"operator": ("operator", VIEWER, "worker"), "recovery": ("recovery",)}
)
"""The roles that the holder of each role may give to others, and take from them: who can attest comes from who can."""
JOIN: Final = "/v1/join"

_READERS: Final = frozenset({"operator", "recovery", VIEWER})
_OPERATOR: Final = frozenset({"operator"})
_RECOVERY: Final = frozenset({"recovery"})

_WORKERS: Final = Access(frozenset({"worker"}), Reach.GIVEN)
_NUMBERS: Final = Access(_READERS, Reach.ALIKE, stdin=True)
_READ: Final = Access(_READERS, Reach.OWN, stdin=True)
_INVITED: Final = Access(frozenset({INVITED}), Reach.ALIKE)
_HAND_OUT: Final = Access(frozenset(HANDS_OUT), Reach.NOTHING)
_CHANGE_NAMED: Final = Access(_OPERATOR, Reach.NAMED, stdin=True)
_CHANGE_FOUND: Final = Access(_OPERATOR, Reach.OWN, stdin=True)
_CHANGE_ALL: Final = Access(_OPERATOR, Reach.NOTHING, stdin=True)

Paths = Mapping[tuple[str, str], Access]
"""Method and path, as a route has them → who may use it."""

CLUSTER: Final[Paths] = MappingProxyType(
    {
        ("GET", "/cluster/raft"): VOTERS,
        ("GET", "/cluster/status"): VOTERS,
        ("GET", "/cluster/data/{table}"): VOTERS,
        ("POST", "/cluster/refusals"): VOTERS,
        ("*", "/cluster/relay"): VOTERS,  # and then the caller's own credential, by the table of management
    }
)
ADMISSION: Final[Paths] = MappingProxyType(
    {
        ("POST", "/v1/poll"): _WORKERS,
        ("POST", "/v1/permits"): _WORKERS,
        ("POST", "/v1/fences"): _WORKERS,
        ("POST", "/v1/reports"): _WORKERS,
        ("POST", "/v1/outputs"): _WORKERS,
        ("POST", JOIN): _INVITED,  # a new host reaches this listener
    }
)
CERTIFICATES: Final[Paths] = MappingProxyType({("POST", "/v1/certificate"): Access(frozenset({"worker"}), Reach.ALIKE)})
"""On the admission listener, too."""
MANAGEMENT: Final[Paths] = MappingProxyType(
    {
        ("GET", "/healthz"): _NUMBERS,
        ("GET", "/readyz"): _NUMBERS,
        ("GET", "/metrics"): _READ,
        ("GET", "/v1/status"): _READ,
        ("GET", "/v1/workers"): _NUMBERS,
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
        ("GET", "/v1/deliveries"): _READ,
        ("GET", "/v1/events"): _READ,
        ("GET", "/v1/unknown"): _READ,
        # What a command prints, and its arguments, may hold secrets.
        ("GET", "/v1/runs/{id}/output"): Access(_READERS - {VIEWER}, Reach.OWN, stdin=True),
        ("GET", "/v1/schedules/{namespace}/{name}"): _CHANGE_FOUND,
        ("POST", "/v1/apply"): _CHANGE_NAMED,
        ("POST", "/v1/delete"): _CHANGE_NAMED,
        ("POST", "/v1/enable"): _CHANGE_NAMED,
        ("POST", "/v1/disable"): _CHANGE_NAMED,
        ("POST", "/v1/trigger"): _CHANGE_NAMED,
        ("POST", "/v1/backfill"): _CHANGE_NAMED,
        ("POST", "/v1/endpoints/delete"): _CHANGE_NAMED,
        ("POST", "/v1/endpoints/enable"): _CHANGE_NAMED,
        ("POST", "/v1/cancel"): _CHANGE_FOUND,
        ("POST", "/v1/rerun"): _CHANGE_FOUND,
        ("POST", "/v1/redeliver"): _CHANGE_FOUND,
        ("POST", "/v1/freeze"): _CHANGE_ALL,
        ("POST", "/v1/unfreeze"): _CHANGE_ALL,
        ("POST", "/v1/drain"): _CHANGE_ALL,
        ("POST", "/v1/undrain"): _CHANGE_ALL,
        ("POST", "/v1/clock/accept"): _CHANGE_ALL,
        ("GET", "/v1/backup"): Access(_OPERATOR, Reach.NOTHING),  # everything is in it
        ("POST", "/v1/backup"): Access(_OPERATOR, Reach.NOTHING),
        ("POST", "/v1/voters/replace"): Access(_OPERATOR, Reach.NOTHING),
        ("POST", "/v1/attest"): Access(_RECOVERY, Reach.OWN),
        ("POST", "/v1/attest/incarnation"): Access(_RECOVERY, Reach.NOTHING),
        ("GET", "/v1/credentials"): Access(_READERS - {VIEWER}, Reach.NOTHING, stdin=True),
        ("POST", "/v1/credentials/add"): _HAND_OUT,
        ("POST", "/v1/credentials/rotate"): _HAND_OUT,
        ("POST", "/v1/credentials/revoke"): _HAND_OUT,
        ("POST", JOIN): _INVITED,  # any voter passes it on to the owner
    }
)
PROBES: Final[Paths] = MappingProxyType(
    {
        ("GET", "/healthz"): Access(frozenset(), Reach.ALIKE, anyone=True),
        ("GET", "/readyz"): Access(frozenset(), Reach.ALIKE, anyone=True),
        ("GET", "/metrics"): Access(frozenset({VIEWER}), Reach.OWN),  # no token that changes anything goes this way
    }
)
"""Of a listener that is there only where `listen.probes` says so."""
LISTENERS: Final[Mapping[str, Paths]] = MappingProxyType(
    {"cluster": CLUSTER, "admission": {**ADMISSION, **CERTIFICATES}, "management": MANAGEMENT, "probes": PROBES}
)
