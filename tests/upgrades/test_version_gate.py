"""Every change to commands and tables since a release follows the rules under "Versions" in cluster/DESIGN.md."""

import json
from typing import Annotated, Literal

import pytest
from msgspec import UNSET, Meta, UnsetType, defstruct

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.versions import REASONS_SINCE, SINCE, required_version
from fencepost.runner.checkpoint.tables import schema
from fencepost.runner.checkpoint.tables.schema_upgrade import RETIRED_INDEXES
from fencepost.runner.schedule_spec import Missed
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS, fixtures_of
from tests.upgrades.formats import describe_sql, describe_structs, recorded_name

FORMATS = {release: json.loads((fixtures_of(release) / "formats.json").read_text()) for release in CLUSTER_VERSIONS}
CLOSED = {"Binding", "Command", "Endpoint", "SecretName"}
"""Structs that cannot gain fields: older workers reject them, or the proposer does not check them."""


def command_violations(released, current, gated):
    """Yield each difference that a voter of the release would drop, misread or stop at."""
    for name, old in released.items():
        new = current.get(name)
        if (
            new is None
            or new["tag"] != old["tag"]
            or [f for f in new["fields"] if f in old["fields"]] != [*old["fields"]]
        ):
            yield f"{name}: removed, retagged, or its fields were removed or reordered"
            continue
        for field, now in new["fields"].items():
            path, then = f"{name}.{field}", old["fields"].get(field)
            if then is None:
                if name in CLOSED:
                    yield f"{path}: {name} cannot gain fields"
                elif now["default"] != "UNSET":
                    yield f"{path}: a new field must default to UNSET"
                elif path not in gated:
                    yield f"{path}: a new field must be listed in SINCE"
            elif now["default"] != then["default"] or not set(then["accepts"]) <= set(now["accepts"]):
                yield f"{path}: its type or default changed"
            else:
                added = {each.split()[-1] for each in now["accepts"] if each not in then["accepts"]}
                yield from (f"{path}: accepts {each}, which is not listed in SINCE" for each in added - gated)


def table_violations(released, current):
    """Yield each difference that changes row digests, or that `complete` cannot apply to an existing file."""
    for name, old in released.items():
        new = current.get(name, {})
        if name in RETIRED_INDEXES:
            if new or not old["sql"].startswith("CREATE INDEX"):
                yield f"{name}: only a plain index can be retired, and its name cannot be reused"
        elif "columns" not in old:
            if new != old:
                yield f"{name}: an index or trigger was changed or removed"
        elif new.get("columns", [])[: len(old["columns"])] != old["columns"]:
            yield f"{name}: existing columns changed; new ones go last"
        else:
            for column, _, *constraints in new["columns"][len(old["columns"]) :]:
                if any(constraints):
                    yield f"{name}.{column}: a new column must be nullable, without a default"
    for name, new in current.items():
        if name not in released and new.get("on") in released and not new["sql"].startswith("CREATE INDEX"):
            yield f"{name}: an existing table cannot gain a trigger or a unique index"


@pytest.mark.parametrize("release", FORMATS)
def test_commands_still_decode_and_what_a_running_voter_lacks_is_gated(release):
    gated = {
        recorded_name(key) if isinstance(key, type) else f"{recorded_name(key[0])}.{key[1]}"
        for key, feature in SINCE.items()
        if FORMATS[release]["version"] < feature.since <= ops.VERSION
    }
    gated |= {
        repr(why) for why in REASONS_SINCE if required_version(Missed(0, 0, 1, why)) > FORMATS[release]["version"]
    }
    violations = command_violations(FORMATS[release]["structs"], describe_structs(ops.Command), gated)
    if FORMATS[release]["version"] < ops.LOWEST_RUNNING_VERSION:  # its voters are never sent a command
        violations = (each for each in violations if not each.endswith("listed in SINCE"))
    assert list(violations) == []


@pytest.mark.parametrize("release", FORMATS)
def test_tables_only_gain_what_the_release_can_ignore(release):
    assert list(table_violations(FORMATS[release]["sql"], describe_sql(schema.STATEMENTS))) == []


def test_the_released_version_is_that_of_the_last_release():
    assert {release: formats["version"] for release, formats in FORMATS.items()} == CLUSTER_VERSIONS
    assert CLUSTER_VERSIONS[PREVIOUS] == ops.RELEASED_VERSION


def test_no_feature_is_added_to_a_released_version():
    released = {feature.name: feature.since for feature in Feature if feature.since <= ops.RELEASED_VERSION}
    added = released.items() - FORMATS[PREVIOUS]["features"].items()
    assert not added, f"a new feature needs a version above {ops.RELEASED_VERSION}"
    assert max(feature.since for feature in Feature) <= ops.VERSION


COUNT, MODE = ("count", int, 0), ("mode", Literal["a"], "a")
NICE = ("nice", int | UnsetType, UNSET)


def command_with(*fields, other=None):
    op = defstruct("Op", fields, tag=True)
    return describe_structs(defstruct("Command", [("ops", tuple[op | other, ...])]))


@pytest.mark.parametrize(
    ("changed", "gated", "violation"),
    [
        (command_with(COUNT, MODE, NICE), {"Op.nice"}, None),
        (command_with(COUNT, MODE, NICE), set(), "must be listed in SINCE"),
        (command_with(COUNT, MODE, ("nice", int | None, None)), {"Op.nice"}, "must default to UNSET"),
        (command_with(COUNT, MODE, other=defstruct("New", [], tag=True) | None), {"New"}, None),
        (command_with(COUNT, MODE, other=defstruct("New", [], tag=True) | None), set(), "accepts New"),
        (command_with(COUNT, ("mode", Literal["a", "b"], "a")), set(), "accepts 'b'"),
        (command_with(("count", int, 1), MODE), set(), "type or default changed"),
        (command_with(("count", Annotated[int, Meta(le=9)], 0), MODE), set(), "type or default changed"),
        (command_with(MODE, COUNT), set(), "reordered"),
        (command_with(COUNT), set(), "removed"),
    ],
)
def test_the_command_check_detects_each_kind_of_change(changed, gated, violation):
    found = list(command_violations(command_with(COUNT, MODE), changed, gated))
    assert [violation in each for each in found] == ([True] if violation else [])


@pytest.mark.parametrize(
    ("change", "violation"),
    [
        ("ALTER TABLE runs ADD COLUMN nice INTEGER", None),
        ("CREATE TABLE extra (id TEXT PRIMARY KEY)", None),
        ("CREATE INDEX extra ON runs (reason)", None),
        ("ALTER TABLE runs ADD COLUMN nice INTEGER DEFAULT 0", "must be nullable"),
        ("ALTER TABLE runs RENAME COLUMN backoff_ms TO delay_ms", "existing columns changed"),
        ("DROP INDEX runs_in_line", "changed or removed"),
        ("CREATE UNIQUE INDEX extra ON runs (reason)", "cannot gain"),
        ("CREATE TRIGGER extra AFTER INSERT ON runs BEGIN SELECT 1; END", "cannot gain"),
    ],
)
def test_the_table_check_detects_each_kind_of_change(change, violation):
    found = list(table_violations(describe_sql(schema.STATEMENTS), describe_sql([*schema.STATEMENTS, change])))
    assert [violation in each for each in found] == ([True] if violation else [])
