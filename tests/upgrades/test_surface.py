"""Nothing that a release offered may disappear. Keep it as an alias in fencepost/deprecated.py; never edit a snapshot."""

import re
import shutil
from collections import defaultdict
from functools import reduce

import pytest

from fencepost.cli.parser import Parser
from fencepost.commands import parser
from tests.support.processes import ROOT
from tests.support.releases import CLUSTER_VERSIONS, COMMITS, fixtures_of
from tests.upgrades.chart_surface import chart_values
from tests.upgrades.declared_surface import declared
from tests.upgrades.output_surface import columns_in, outputs
from tests.upgrades.surface import documented, observed


def snapshot(release, kind):
    return set((fixtures_of(release) / f"surface-{kind}.txt").read_text().splitlines())


def assert_complete(kind, current):
    # `FIELD=VALUE` is still valid if the field is no longer restricted to a list of values.
    unrestricted = current - {line.partition("=")[0] for line in current if "=" in line}
    missing = [
        f"{release}: {line}"
        for release in COMMITS
        for line in sorted(snapshot(release, kind) - current)
        if line.partition("=")[0] not in unrestricted
        and not line.endswith(".refused.worker1")  # a worker's name, present only briefly after its restart
    ]
    assert not missing, "\n".join(missing)


def test_every_declared_interface_of_every_release_exists():
    assert_complete("declared", {*declared(), *documented(ROOT)})


def test_the_surface_has_what_deployments_need_to_probe_a_worker():
    needed = {"worker variable FENCEPOST_LISTEN_PROBES", "worker route GET /healthz", "worker route GET /readyz"}
    assert needed <= set(declared())


@pytest.mark.parametrize("release", COMMITS)
def test_option_abbreviations_keep_their_meaning(release):
    released, root = defaultdict(set), parser()
    for line in snapshot(release, "declared"):
        if match := re.match(r"cli([a-z -]*?) (--[a-z-]+)", line):
            released[match[1]].add(match[2])
    assert released
    for name, options in released.items():
        command = reduce(Parser.command, name.split(), root)
        for prefix in {option[:end] for option in options for end in range(3, len(option))}:
            before = [option for option in options if option.startswith(prefix)]
            if len(before) == 1:
                now = (
                    [prefix] if prefix in command.options else [each[1] for each in command._get_option_tuples(prefix)]
                )
                assert now == before, f"{name} {prefix}: add it to ABBREVIATIONS"


@pytest.mark.parametrize("words", [["--in", "out"], ["--in=out"]])
def test_a_released_abbreviation_takes_its_value(words):
    assert str(parser().parse_words(["import", "-", *words]).into) == "out"


@pytest.mark.processes
@pytest.mark.timeout(300)
def test_a_running_cluster_produces_everything_that_every_release_did(tmp_path):
    assert_complete("observed", set(observed(ROOT, tmp_path)))


def missing_lines(kind, current):
    """Return what `current` lacks of a kind of snapshot that releases have since 0.9.0."""
    releases = [release for release, version in CLUSTER_VERSIONS.items() if version >= 9]
    return [f"{release}: {line}" for release in releases for line in sorted(snapshot(release, kind) - current)]


@pytest.mark.processes
@pytest.mark.timeout(300)
def test_piped_columns_keep_their_positions_and_mcp_results_keep_their_fields(tmp_path):
    current = outputs(ROOT, tmp_path)
    assert missing_lines("columns", current["columns"]) == [], "list a new column in `Table.appended`"
    assert missing_lines("mcp", current["mcp"]) == []


@pytest.mark.parametrize(
    ("headings", "is_compatible"),
    [("AT  RUN STATE  WHY  NEW", True), ("AT  NEW  RUN STATE  WHY", False), ("AT  WHY  RUN STATE", False)],
)
def test_the_check_of_columns_allows_only_a_new_last_one(headings, is_compatible):
    assert set(columns_in("AT  RUN STATE  WHY")).issubset(columns_in(headings)) == is_compatible


def test_chart_values_keep_their_names_types_and_defaults():
    assert missing_lines("chart", set(chart_values(ROOT))) == []


@pytest.mark.parametrize(
    ("file", "old", "new", "missing"),
    [
        ("values.yaml", "keep: 14", "keep: 7", "values.backup.keep defaults to 14"),
        ("values.schema.json", '"existingName"', '"name"', "values.voter.serviceAccount.existingName accepts string"),
        ("values.schema.json", '"boolean"', '"string"', "values.worker.probes accepts boolean"),
    ],
)
def test_the_check_of_the_chart_detects_each_kind_of_change(tmp_path, file, old, new, missing):
    chart = shutil.copytree(ROOT / "deploy/helm/fencepost", tmp_path / "deploy/helm/fencepost")
    (chart / file).write_text((chart / file).read_text().replace(old, new))
    assert f"0.9.0: {missing}" in missing_lines("chart", set(chart_values(tmp_path)))


@pytest.mark.parametrize(
    ("kind", "removed"),
    [
        ("declared", "config voter.timing.tick_s"),
        ("observed", "cli attest .* exit 0"),
        ("observed", "cli unknown .*superseded"),
        ("observed", "stdin .*attest-incarnation.* done"),
        ("observed", "stdin .*more.command"),
    ],
)
def test_the_check_detects_what_release_0_1_removed(kind, removed):
    with pytest.raises(AssertionError, match=f"0.0.1: {removed}"):
        assert_complete(kind, snapshot("0.1.0", kind))
