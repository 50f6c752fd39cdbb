"""After a refusal, `fencepost up` keeps its previous definitions and raises a condition. Launches are the oracle."""

import pytest

from fencepost.process.dev.schedule_follower import ScheduleFollower
from tests.support import incident
from tests.support.deployments import Site, hourly, toml_file
from tests.support.management import TENANT
from tests.support.occurrences import at

CONDITION = "The definitions in up.toml were refused"


class Up(Site):
    """The follower of an `up` whose payment has run at hour 1."""

    def __init__(self, folder):
        super().__init__(folder)
        self.lines = []
        self.clock.mono_s = lambda: self.clock.now_ms / 1000
        self.restart()
        self.save(payment(1, 5))
        self.advance(1, work=True)

    def restart(self):
        client, file = incident.client(self.owner), self.folder / "up.toml"
        self.follower = ScheduleFollower(file, self.folder / "names", client, self.lines.append, self.clock.wall_ms)

    def save(self, text):
        (self.folder / "up.toml").write_text(text)
        self.follower.apply_if_changed()

    def wait(self, duration_s, *, is_running=True):
        for _ in range(duration_s // 10):
            self.clock.now_ms += 10_000
            for _ in range(2 * is_running):
                self.follower.apply_if_changed()

    def has_condition(self):
        return CONDITION in incident.cli_output(self.owner, ["status", "--json"])


def payment(*hours):
    return toml_file([hourly("tick", "pay", at=[at(each) for each in hours])])


def with_copy():
    return payment(1, 5) + toml_file([hourly("new", "fee")])


@pytest.fixture
def up(tmp_path):
    return Up(tmp_path)


IN_AN_UNKNOWN_POOL = toml_file([hourly("tick", "pay", pool="missing")])


@pytest.mark.parametrize("edit", [IN_AN_UNKNOWN_POOL, "[[schedule"], ids=["refused", "invalid"])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_previous_definitions_run_under_a_condition_until_the_file_is_fixed(up, edit, restarts):
    up.save(payment(1, 25))
    assert not up.has_condition()
    up.save(edit)
    printed = len(up.lines)
    if restarts:
        up.restart()
    up.wait(300)
    assert (up.has_condition(), len(up.lines)) == (True, printed + restarts)
    up.advance(2, 25, work=True)
    assert up.launched["tick"] == [1, 25]
    up.save(payment(1, 25, 49))
    assert not up.has_condition()


@pytest.mark.parametrize("fix", ["delete demo/old", "apply -f {folder}/up.toml --force"])
def test_a_fix_outside_the_file_needs_no_further_edit(up, fix):
    up.send(hourly("old", "fee"), source="client")
    up.save(with_copy())
    assert (up.has_condition(), "new" in up.names()) == (True, False)
    up.cli(fix.format(folder=up.folder))
    up.wait(30)
    assert (up.has_condition(), "new" in up.names()) == (False, True)


def test_the_condition_ends_after_up_has_stopped_and_no_tenant_sees_it(up):
    up.save("[[schedule")
    assert incident.client(up.owner, TENANT).full_status().value.refused_definitions == []
    up.wait(130, is_running=False)
    assert not up.has_condition()
