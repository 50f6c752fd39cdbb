"""What `show` and `resolve` print about work that is not required."""

import re

import pytest

from tests.support.deployments import Site, hourly
from tests.support.occurrences import at


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    site.deploy(file=[hourly("tick", "pay", idempotent=False), hourly("mail", after="tick")])
    site.advance(1)
    return site


def fail_next(site):
    attempt = site.start()
    site.finish(attempt, succeeded=False)
    return attempt[0]


def reruns_after_caution(shown):
    """Return the reruns in the caution's own paragraph, after checking that no other paragraph has one."""
    (paragraph,) = [each for each in shown.split("\n\n") if "--as-of" in each]
    assert paragraph.startswith("It may have run")
    return re.findall(r"fencepost (rerun [^`\n]* --as-of \w+)", paragraph)


def test_an_outdated_rerun_leads_to_a_current_one(site):
    (kept,) = reruns_after_caution(site.cli(f"show {fail_next(site)}"))
    site.cli(kept)
    fail_next(site)
    show = re.search("current advice, see `fencepost (.*)`", site.cli(kept, status=1))[1]
    (fresh,) = reruns_after_caution(site.cli(show))
    site.cli(fresh)
    assert site.drain() == [1, 1, 1]
    assert "--as-of" not in site.cli(show)


def test_an_edit_gives_a_choice_and_a_resolution_ends_it(site):
    run_id = fail_next(site)
    site.deploy(file=[hourly("tick", "pay-again", idempotent=False)])
    shown = site.cli(f"show {run_id}")
    assert ["--current" in each for each in reruns_after_caution(shown)] == [False]
    assert "--current" in shown.partition("--as-of")[0]
    site.cli(f"resolve {run_id} --not-needed --because withdrawn")
    assert "--as-of" not in site.cli(f"show {run_id}")


@pytest.mark.parametrize("option", ["--dry-run", "--because sent"])
def test_resolving_a_waiting_dependant_does_not_report_a_failure(site, option):
    site.start()
    output = site.cli(f"resolve demo/mail --from {at(1)} --to {at(1)} --done {option}")
    assert f"{at(1)} (it was waiting for its upstream to succeed)" in output
