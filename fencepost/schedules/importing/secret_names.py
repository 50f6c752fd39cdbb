"""Names the secret files that replace keys of Kubernetes Secrets, so that no two keys share a file. Pure."""

import re
from collections import Counter
from collections.abc import Iterable
from hashlib import sha256
from typing import Final, NamedTuple

_MAX_CHARS: Final = 64
_DIGEST_CHARS: Final = 12
_NOT_IN_A_NAME: Final = re.compile(r"[^a-z0-9._-]+")


class SecretKey(NamedTuple):
    """One key of a Kubernetes Secret, as read by a schedule in the Fencepost namespace `namespace`."""

    namespace: str
    kubernetes_namespace: str
    secret: str
    key: str

    @property
    def short_name(self) -> str:
        """`SECRET.KEY` as a valid name. It loses the Kubernetes namespace, the case and any excess length."""
        return _NOT_IN_A_NAME.sub("-", f"{self.secret}.{self.key}".lower())[:_MAX_CHARS].strip("._-")


class SecretNames:
    """The file names for all keys of one import. They do not depend on the order of the keys."""

    def __init__(self, keys: Iterable[SecretKey]) -> None:
        self._uses = Counter((each.namespace, each.short_name) for each in set(keys))

    def name_of(self, key: SecretKey) -> str:
        """Return the key's short name, ending in a hash of its origin if another key has the same one."""
        if self._uses[key.namespace, key.short_name] <= 1:
            return key.short_name
        digest = sha256(ascii((key.kubernetes_namespace, key.secret, key.key)).encode()).hexdigest()
        return f"{key.short_name[: _MAX_CHARS - _DIGEST_CHARS - 1]}-{digest[:_DIGEST_CHARS]}"
