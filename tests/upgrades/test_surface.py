"""Everything that the previous release offered still exists, except what `intended_breaks.py` lists."""

import re
import shutil

import pytest

from tests.support.processes import ROOT
from tests.support.releases import PREVIOUS, fixtures_of
from tests.upgrades.chart_surface import chart_values
from tests.upgrades.declared_surface import declared
from tests.upgrades.intended_breaks import INTENDED_BREAKS
from tests.upgrades.output_surface import columns_in, outputs
from tests.upgrades.surface import documented, observed


def snapshot(kind):
    return set((fixtures_of(PREVIOUS) / f"surface-{kind}.txt").read_text().splitlines())


def without_run_ids(lines):
    """The status has run IDs as keys, and they differ in each cluster."""
    return {re.sub(r"\.[0-9a-f]{8}-[0-9a-f-]{27}", ".RUN", line) for line in lines}


def missing_lines(kind, current):
    missing = sorted(without_run_ids(snapshot(kind)) - without_run_ids(current))
    if kind not in {"declared", "observed"}:
        return missing
    # `FIELD=VALUE` is still valid if the field is no longer restricted to a list of values.
    unrestricted = current - {line.partition("=")[0] for line in current if "=" in line}
    return [
        line
        for line in missing
        if line.partition("=")[0] not in unrestricted
        and not line.endswith(".refused.worker1")  # a worker's name, present only briefly after its restart
    ]


def assert_complete(kind, current):
    missing, patterns = missing_lines(kind, current), INTENDED_BREAKS[kind]
    unintended = [line for line in missing if not any(re.match(pattern, line) for pattern in patterns)]
    assert not unintended, "\n".join([f"surface-{kind}.txt has these; restore or list them:", *unintended])
    unused = [pattern for pattern in patterns if not any(re.match(pattern, line) for line in missing)]
    assert not unused, f"these intended breaks match no missing line: {unused}"


def test_every_declared_interface_of_the_previous_release_exists():
    assert_complete("declared", {*declared(), *documented(ROOT)})


def test_the_surface_has_what_deployments_need_to_probe_a_worker():
    needed = {"worker variable FENCEPOST_LISTEN_PROBES", "worker route GET /healthz", "worker route GET /readyz"}
    assert needed <= set(declared())


@pytest.mark.processes
@pytest.mark.timeout(300)
def test_a_running_cluster_produces_everything_that_the_previous_release_did(tmp_path):
    assert_complete("observed", set(observed(ROOT, tmp_path)))


@pytest.mark.processes
@pytest.mark.timeout(300)
def test_piped_columns_keep_their_positions_and_mcp_results_keep_their_fields(tmp_path):
    current = outputs(ROOT, tmp_path)
    assert_complete("columns", current["columns"])  # list a new column in `Table.appended`
    assert_complete("mcp", current["mcp"])


@pytest.mark.parametrize(
    ("headings", "is_compatible"),
    [("AT  RUN STATE  WHY  NEW", True), ("AT  NEW  RUN STATE  WHY", False), ("AT  WHY  RUN STATE", False)],
)
def test_the_check_of_columns_allows_only_a_new_last_one(headings, is_compatible):
    assert set(columns_in("AT  RUN STATE  WHY")).issubset(columns_in(headings)) == is_compatible


def test_chart_values_keep_their_names_types_and_defaults():
    assert_complete("chart", set(chart_values(ROOT)))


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
    assert missing in missing_lines("chart", set(chart_values(tmp_path)))


@pytest.mark.parametrize("kind", INTENDED_BREAKS)
def test_the_check_allows_a_removal_only_if_it_is_listed(monkeypatch, kind):
    released = snapshot(kind)
    removed = max(line for line in released if "=" not in line)
    monkeypatch.setitem(INTENDED_BREAKS, kind, {})
    with pytest.raises(AssertionError, match=re.escape(removed)):
        assert_complete(kind, released - {removed})

    monkeypatch.setitem(INTENDED_BREAKS, kind, {re.escape(removed): "a gain"})
    assert_complete(kind, released - {removed})
    with pytest.raises(AssertionError, match="match no missing line"):
        assert_complete(kind, released)
