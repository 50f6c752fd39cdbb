"""The `[kubernetes]` table of worker.toml."""

import re
from collections.abc import Sequence

from msgspec import Struct

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import TomlFile
from fencepost.worker.engine.pods.settings import ANY_NAMESPACE, SERVICE_ACCOUNT_DIR, AllowRule, KubernetesSettings
from fencepost.worker.protocol import NAME_PATTERN
from fencepost.worker.protocol.kinds import DEFAULT_KINDS, TARGET_KINDS, Kind
from fencepost.worker.protocol.pod_rules import ACCOUNT_NAME, NAMESPACE_NAME


class KubernetesForm(Struct, forbid_unknown_fields=True):
    """The table as written."""

    allow: list[AllowRule]
    in_cluster: bool = False  # Authenticate as the service account of the worker's pod.
    service_account_dir: str | None = None  # path: With `in_cluster`: a nonstandard mount of `token` and `ca.crt`.
    kubeconfig: str | None = None  # path: A kubeconfig file with an HTTPS server.
    context: str | None = None  # With `kubeconfig`: a context other than the current one.


def served_kinds(file: TomlFile, serves: Sequence[Kind] | None, form: KubernetesForm | None) -> tuple[Kind, ...] | None:
    """Return the job kinds that the worker accepts, or None for the default kinds.

    A [kubernetes] table adds pods to the default. Raises InputError if `serves` is empty, or lists pods without it.
    """
    if serves is None:
        return None if form is None else (*DEFAULT_KINDS, "pod")
    if not serves:
        kinds = " and ".join(", ".join(f'"{kind}"' for kind in TARGET_KINDS).rsplit(", ", 1))
        raise file.error_at(("serves",), f"serves is empty; name some of {kinds}, or leave it out")
    if "pod" in serves and form is None:
        raise file.error_at(("serves",), 'serves lists "pod", which needs a [kubernetes] table')
    return tuple(serves)


def load_kubernetes(file: TomlFile, form: KubernetesForm) -> KubernetesSettings:
    """Validate the table and resolve its paths, without reading any credentials. Raises InputError."""
    if form.in_cluster == (form.kubeconfig is not None):
        raise file.error_at(
            ("kubernetes",), '[kubernetes] needs exactly one of in_cluster = true and kubeconfig = "PATH"'
        )
    unused, mode = ("context", "kubeconfig") if form.in_cluster else ("service_account_dir", "in_cluster")
    if getattr(form, unused) is not None:
        raise file.error_at(("kubernetes", unused), f"kubernetes.{unused} applies only with {mode}")
    if not form.allow:
        raise file.error_at(("kubernetes", "allow"), "kubernetes.allow is empty; add a [[kubernetes.allow]] entry")
    for index, rule in enumerate(form.allow):
        _check_rule(file, index, rule)
    folder = file.path.absolute().parent
    return KubernetesSettings(
        allow=tuple(form.allow),
        kubeconfig=None if form.kubeconfig is None else folder / form.kubeconfig,
        context=form.context,
        service_account_dir=folder / (form.service_account_dir or SERVICE_ACCOUNT_DIR),
    )


def _check_rule(file: TomlFile, index: int, rule: AllowRule) -> None:
    """Raise InputError if an allow rule has an invalid name or no service account."""
    keys = ("kubernetes", "allow", index)
    if not rule.service_accounts:
        raise file.error_at((*keys, "service_accounts"), 'service_accounts is empty; name one, such as ["default"]')
    names = [("kubernetes_namespace", rule.kubernetes_namespace, NAMESPACE_NAME)]
    names += [("service_accounts", account, ACCOUNT_NAME) for account in rule.service_accounts]
    if rule.namespace != ANY_NAMESPACE:
        names.append(("namespace", rule.namespace, re.compile(NAME_PATTERN)))
    for key, name, pattern in names:
        if not pattern.fullmatch(name):
            problem = (
                f"kubernetes.allow: invalid name {quoted(name)} in {key}; use lowercase letters, digits and hyphens"
            )
            raise file.error_at((*keys, key), problem)
