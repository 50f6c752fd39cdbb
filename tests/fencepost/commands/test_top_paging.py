"""`fencepost top` on clusters whose lists exceed one page. `test_screens.py` checks its layout."""

from fencepost.commands import top
from fencepost.runner.management.api.schedules.schedule_list import ScheduleList
from tests.support.incident import NOW_MS, build_incident, client, render_page, voters


def table(voter, heading):
    page = top.screen(top.fetch_snapshot(client(voter), NOW_MS), None, NOW_MS, 1)
    return render_page(page, 200).partition(heading)[2].splitlines()[1]


def test_the_next_occurrence_may_belong_to_a_schedule_beyond_the_first_page(monkeypatch):
    scan_page = ScheduleList.scan_page
    monkeypatch.setattr(ScheduleList, "scan_page", lambda listing, after, _: scan_page(listing, after, 2))
    owner, _ = voters(build_incident().db)
    assert table(owner, "NEXT").startswith("ops/ping")


def test_finished_runs_are_found_behind_a_page_of_unfinished_ones(monkeypatch):
    incident = build_incident()
    monkeypatch.setattr(top, "_ROWS", 2)
    incident.db.execute("UPDATE runs SET state = 'Pending' WHERE schedule = 'ping'")
    incident.db.execute("DELETE FROM skips")
    owner, _ = voters(incident.db)
    assert table(owner, "FINISHED").startswith("billing/invoices")
