"""`docs/reference/configuration.md` lists every configuration key with its type and default."""

import re
import tomllib
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import inspect

from fencepost.config import client_file, console_file, files
from fencepost.config.layout import Layout
from fencepost.worker.engine.pods.settings import AllowRule
from fencepost.worker.protocol.slots import MAX_SLOTS

PAGE = (Path(__file__).parents[3] / "docs" / "reference" / "configuration.md").read_text()
FORMS = {
    "## `nodeN.toml`": files._NodeForm,
    "### `[listen]`": files._ListenForm,
    "### `[admission]`": files._AdmissionForm,
    "### `[credentials]`": files._CredentialsForm,
    "### Voter `[tls]`": files.NodeTlsForm,
    "### `remote_access`": files.RemoteAccessForm,
    "### `[[principal]]`": files._PrincipalForm,
    "### `[job_quota]`": files.JobQuotaForm,
    "## `worker.toml`": files._WorkerForm,
    "### Worker `slots`": files.SlotsForm,
    "### Worker `[listen]`": files._WorkerListenForm,
    "### Worker `tls`": files.WorkerTlsForm,
    "### Worker `[proxy]`": files.ProxyForm,
    "### Worker `[kubernetes]`": files.KubernetesForm,
    "### Worker `[[kubernetes.allow]]`": AllowRule,
    "## `operator.toml`, `recovery.toml`": client_file._ClientForm,
    "### Client `tls`": client_file._ClientTlsForm,
    "## `console.toml`": console_file._ConsoleForm,
    "### Console `tls`": console_file._TlsForm,
}
ROW = re.compile(r"^\| `(\w+)` \| ([^|]+) \| ([^|]+) \| ([^|]+) \|$", re.MULTILINE)
KINDS = {
    inspect.StrType: ("string", "name", "path", "address"),
    inspect.IntType: ("integer",),
    inspect.BoolType: ("boolean",),
    inspect.ListType: ("list of",),
    inspect.DictType: ("table",),
    inspect.StructType: ("table",),
}


def rows(heading: str) -> dict[str, tuple[str, str]]:
    """Return the type and default of each key in a table."""
    section = re.split(r"^##", PAGE.partition(f"{heading}\n")[2], maxsplit=1, flags=re.MULTILINE)[0]
    found = {key: (kind, default) for key, kind, default, _ in ROW.findall(section)}
    assert len(found) == len(re.findall(r"^\| `", section, re.MULTILINE)), "a row has too few cells, or is duplicated"
    return found


def written(default: str) -> Any:
    return tomllib.loads(f"value = {default.strip('`')}")["value"]


@pytest.mark.parametrize("heading", FORMS)
def test_every_key_is_documented_with_its_type_and_default(heading: str) -> None:
    kinds = {field.encode_name: field.type for field in inspect.type_info(FORMS[heading]).fields}
    fields = {field.encode_name: field for field in msgspec.structs.fields(FORMS[heading])}
    assert rows(heading).keys() == fields.keys()
    for key, (kind, default) in rows(heading).items():
        field = fields[key]
        if field.required:
            assert default == "required"
        elif field.default is None:
            assert default in {"all", "none"}
        else:
            usual = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
            assert written(default) == usual
        of = kinds[key]
        if isinstance(of, inspect.UnionType):
            of = next(each for each in of.types if not isinstance(each, inspect.NoneType))
        words = re.findall(r'`"([\w ]+)"`', kind)
        if isinstance(of, inspect.LiteralType):
            assert sorted(words) == sorted(of.values)
        else:
            assert kind.startswith(KINDS[type(of)]), key
        if isinstance(of, inspect.ListType) and isinstance(of.item_type, inspect.LiteralType):
            assert sorted(words) == sorted(of.item_type.values)


def test_every_configuration_struct_has_a_section_and_vice_versa() -> None:
    named = {**vars(files), **vars(client_file), **vars(console_file)}
    forms = {each for name, each in named.items() if name.endswith("Form") and issubclass(each, msgspec.Struct)}
    assert forms | {AllowRule} == set(FORMS.values())
    assert set(re.findall(r"^##+ .*$", PAGE, re.MULTILINE)) == FORMS.keys()
    assert f"integer, 1 to {MAX_SLOTS:,}" in PAGE


def test_keys_written_by_init_are_documented() -> None:
    layout = Layout(
        cluster_id="c", voters=3, workers=1, base_port=7100, hosts={}, webhooks_to_loopback=True, tls_from_ms=1
    )
    for name, text in layout.files().items():
        heading = next(each for each in FORMS if name.replace("node1", "nodeN") in each or name[:4] == "node")
        assert tomllib.loads(text).keys() <= rows(heading).keys()
