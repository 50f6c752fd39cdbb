"""Assembles the parts of a voter that answer workers."""

import dataclasses
from collections.abc import Sequence

from fencepost.cluster.http.connection_pool import ConnectionPool
from fencepost.cluster.http.listener import Route
from fencepost.cluster.http.load_limits import DEFAULT_LIMITS
from fencepost.cluster.node import Node
from fencepost.config.files import NodeConfig
from fencepost.process.voter.file_credentials import FileCredentials
from fencepost.runner.admission.credential_scope import scope_route
from fencepost.runner.admission.forwarding import Forwarding
from fencepost.runner.admission.owner_watch import OwnerWatch
from fencepost.runner.admission.routes import admission_routes
from fencepost.runner.admission.service import Admission
from fencepost.runner.management.api.service import Management
from fencepost.runner.runner import Runner


@dataclasses.dataclass(frozen=True, slots=True)
class WorkerApi:
    """The components that answer workers."""

    admission: Admission
    forwarding: Forwarding
    watch: OwnerWatch
    scope: Route


def build_worker_api(
    config: NodeConfig,
    node: Node,
    runner: Runner,
    management: Management,
    credentials: FileCredentials,
    pool: ConnectionPool,
    urls: Sequence[str],
) -> WorkerApi:
    connections = min(pool.per_listener, DEFAULT_LIMITS.connections)
    terminates_tls = config.tls is not None and config.tls.admission
    admission = Admission(
        runner=runner,
        node=node,
        memory=management.memory,
        clock=management.clock,
        urls=urls,
        timing=config.timing,
        keys=lambda: credentials.cluster_tokens,
        connections=connections,
    )
    forwarding = Forwarding(
        admission_routes(admission),
        runner=runner,
        node=node,
        relay=management.relay,
        urls=urls,
        bearers=credentials.callers,
        mono_s=management.clock.mono_s,
        pool=pool,
        requires_certificates=terminates_tls,
    )
    watch = OwnerWatch(node, connections, may_be_proxied=not terminates_tls)
    return WorkerApi(admission, forwarding, watch, scope_route(urls, node.read))
