"""A worker's Kubernetes settings, and the choice of a pod's namespace and service account."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec import Struct

from fencepost.worker.engine.base import Refused
from fencepost.worker.protocol import PodTarget
from fencepost.worker.protocol.pod_rules import named_accounts

ANY_NAMESPACE: Final = "*"
SERVICE_ACCOUNT_DIR: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class AllowRule(Struct, frozen=True, forbid_unknown_fields=True):
    """Lets a Fencepost namespace, or all with `*`, run pods in a Kubernetes namespace under these service accounts."""

    namespace: str  # name: Fencepost namespace, or `"*"` for all.
    kubernetes_namespace: str  # Where its pods may run. Keep it listed until they are cleaned up.
    service_accounts: list[str]  # Service accounts that they may use.


@dataclass(frozen=True, slots=True)
class KubernetesSettings:
    """The `[kubernetes]` table of worker.toml.

    Attributes:
        kubeconfig: None for in-cluster authentication with the files in `service_account_dir`.
        context: None for the kubeconfig's current context.
    """

    allow: tuple[AllowRule, ...]
    kubeconfig: Path | None = None
    context: str | None = None
    service_account_dir: Path = SERVICE_ACCOUNT_DIR


def choose_identity(rules: Sequence[AllowRule], namespace: str, target: PodTarget) -> tuple[str, str]:
    """Return the first Kubernetes namespace and service account that match a target and are allowed for `namespace`.

    Raises:
        Refused: no rule allows them.
    """
    named = named_accounts(target)
    for rule in rules:
        if rule.namespace in {namespace, ANY_NAMESPACE} and target.namespace in {None, rule.kubernetes_namespace}:
            for account in rule.service_accounts:
                if all(each == account for each in named):
                    return rule.kubernetes_namespace, account
    where = f" in Kubernetes namespace {target.namespace}" if target.namespace else ""
    who = f" as service account {named[0]}" if named else ""
    raise Refused(f"namespace {namespace} may not run pods{where}{who}; add [[kubernetes.allow]] to worker.toml")
