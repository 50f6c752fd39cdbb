"""Applies that give `pipefail` to a pipeline which an earlier release stored."""

import subprocess

import pytest

from fencepost.errors import InputError
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.features import Feature
from tests.support.deployments import Site, hourly, rule

LINE = "dump | gzip"
STORED = {"argv": ["sh", "-c", LINE]}
SHELL = {"shell": LINE}


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def has_pipefail(site, name="dump"):
    return site.row(name).spec.target.pipefail is True


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (SHELL, True),
        (STORED, False),
        ({"shell": "dump || page"}, False),
        (SHELL | {"pipefail": False}, False),
        (STORED | {"pipefail": True}, True),
    ],
)
@pytest.mark.parametrize("source", ["file", "code"])
def test_only_a_shell_line_with_a_pipeline_has_it_by_default(site, source, command, expected):
    site.deploy(**{source: [hourly("dump", command=command)]})
    assert has_pipefail(site) == expected


def test_a_program_that_is_no_shell_cannot_have_it(site):
    with pytest.raises(InputError, match=r"command\.pipefail"):
        site.deploy(file=[hourly("dump", command={"argv": ["dump"], "pipefail": True})])


@pytest.mark.parametrize(
    "entry", [hourly("dump"), hourly("dump", idempotent=True, retry={"attempts": 3}), rule("dump")], ids=str
)
def test_a_stored_pipeline_gains_it_with_one_note(site, entry):
    site.deploy(file=[entry | {"command": STORED}])
    output = site.deploy(file=[entry | {"command": SHELL}], options="--strict")
    assert (has_pipefail(site), output.count("note: demo/dump"), "warning" in output) == (True, 1, False)
    assert "note" not in site.deploy(file=[entry | {"command": SHELL}])
    assert "note: demo/dump" in site.deploy(file=[entry | {"command": STORED}])


def test_with_retries_of_work_that_is_not_idempotent_it_needs_force_once(site):
    entry = hourly("dump", command=SHELL, retry={"attempts": 3})
    site.deploy(file=[entry | {"command": STORED}])
    assert "--force" in site.refused(file=[entry])
    site.deploy(file=[entry], options="--force")
    assert has_pipefail(site)
    site.deploy(
        file=[entry | {"cron": "0 */2 * * *"}, hourly("new", command={"shell": "a | b"}, retry={"attempts": 3})]
    )


def test_it_is_the_same_work(site):
    site.deploy(file=[hourly("old", command=STORED)], options="--set one")
    assert "same work" in site.refused("--set other", file=[hourly("new", command=SHELL)])
    schedule_id = site.row("old").schedule_id
    site.deploy(file=[hourly("new", command=SHELL)], options="--set one --prune --yes")
    assert (site.row("new").schedule_id, has_pipefail(site, "new")) == (schedule_id, True)


def test_before_its_cluster_version_the_apply_succeeds_without_it(site, monkeypatch):
    entry = hourly("dump", command=SHELL)
    with monkeypatch.context() as patch:
        patch.setattr(Feature.PIPEFAIL, "since", ops.VERSION + 1)
        assert "note: demo/dump" in site.deploy(file=[entry])
    assert not has_pipefail(site)
    site.deploy(file=[entry])
    assert has_pipefail(site)


PAID = "seq 200000 | grep -qx 1"


@pytest.mark.parametrize(
    "line",
    [
        f"if {PAID}; then :; else echo pay; fi",
        f"if false; then :; elif ! {PAID}\nthen echo pay; fi",
        f"paid() {{ {PAID}; }}; if paid; then exit; fi; echo pay",
        f"until {PAID}; do echo pay; break; done",
        f"true && ! {PAID} && echo pay",
        f"{PAID} && true || echo pay",
        f"({PAID}) || echo pay",
        f"{PAID} && exit; echo pay",
        f'{PAID}; [ "$?" = 0 ] && exit; echo pay',
        f'[ -z "$({PAID} && echo paid)" ] && echo pay',
        "(echo paid; false) | tail -1 >/dev/null || echo pay",
    ],
)
def test_a_guard_that_it_would_invert_is_refused_until_its_author_chooses(site, line):
    def pays():
        option = "-o" if has_pipefail(site) else "+o"
        return (
            b"pay" in subprocess.run(["bash", option, "pipefail", "-c", line], capture_output=True, check=False).stdout
        )

    site.deploy(file=[hourly("dump", command={"argv": ["sh", "-c", line]})])
    with pytest.raises(InputError, match=r"command\.pipefail"):
        site.deploy(file=[hourly("dump", command={"shell": line})])
    assert not pays()
    for choice in (False, True):
        site.deploy(file=[hourly("dump", command={"shell": line, "pipefail": choice})])
        assert pays() == choice


@pytest.mark.parametrize(
    "line",
    [
        "cd /srv && dump | gzip > new 2>&1 && mv new old\n",
        "cd /srv || exit; if [ ! -e lock ]; then dump | gzip; fi",
        "find . ! -name a | while read -r name; do send $name; done",
        "{ list || true; } | head",
        "dump | mail -s 'if not, then || !' ops",
    ],
)
def test_a_line_that_does_not_branch_on_its_pipeline_needs_no_choice(site, line):
    site.deploy(file=[hourly("dump", command={"shell": line})])
    assert has_pipefail(site)
