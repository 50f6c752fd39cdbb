"""A command that is copied from a terminal of any width is the command that was offered."""

import asyncio
import shlex

import pytest

from fencepost.cli import stdio
from fencepost.cli.output import LabeledCommand, ShellCommand, Table, plain
from fencepost.commands import parser
from tests.fencepost.cli.test_screens import COMMANDS
from tests.support.idempotent import started
from tests.support.incident import build_incident, cli_output, voters
from tests.support.management import RECOVERY
from tests.support.screens import on_terminal, pasted, screen
from tests.support.time_zone import local_time_zone

WIDTHS = (60, 80, 120)
RUN = "01a281d5-c440-8111-92d6-d7e144518eb0"


@pytest.fixture(autouse=True)
def _away_from_utc():
    with local_time_zone("Asia/Kolkata"):
        yield


def assert_pastes_as_piped(voter, line):
    """Compare a screen's commands with those of the piped output, which is not wrapped, and return them."""
    words = [each for each in line.split() if each != "--local"]
    offered = pasted(cli_output(voter, words))
    assert pasted(cli_output(voter, [*words, "--local"])) == offered
    unwrapped = pasted(screen(voter, words, 5_000))
    # Only a terminal points to these, and they change nothing.
    assert {each[0] for each in unwrapped if each not in offered} <= {"recover", "show", "runs", "unknown"}
    for columns in WIDTHS:
        for option in ([], ["--local"]):
            # A narrow table prints the text of identical rows once.
            assert {*map(tuple, pasted(screen(voter, words + option, columns)))} == {*map(tuple, unwrapped)}
    return unwrapped


@pytest.mark.parametrize("name", COMMANDS)
def test_every_screen(name):
    incident = build_incident()
    assert_pastes_as_piped(voters(incident.db)[0], COMMANDS[name].format(**incident.runs))


def lost_payout_with_skips():
    site = asyncio.run(started(idempotent=False))
    site.lose()
    site.due(4)
    site.due(5)
    return site


def attest(site, columns):
    line = f"attest {site.run_id} 1 --row-revision {site.attempts[0].revision} --attester a --statement b --evidence c"
    return screen(site.voter, line.split(), columns, RECOVERY)


@pytest.mark.parametrize("columns", WIDTHS)
def test_the_commands_after_an_attestation_do_what_they_say(columns):
    site = lost_payout_with_skips()
    text = attest(site, columns)
    assert max(map(len, text.splitlines())) <= columns
    assert "neither cancels a permit nor undoes an effect" in " ".join(text.split())
    assert "run_state" not in text
    commands = {each[0]: each for each in pasted(text)}
    assert commands.keys() == {"recover", "backfill", "resolve", "rerun"}
    for verb in ("rerun", "backfill"):
        assert parser().parse_words(commands[verb]).as_of
        screen(site.voter, commands[verb])
    due = site.db.execute("SELECT scheduled_for_ms FROM runs WHERE state = 'Pending' ORDER BY 1").fetchall()
    assert due == [(site.at_ms(minute),) for minute in (1, 4, 5)]


@pytest.mark.parametrize("line", ["runs --outstanding", "why demo/payout --from 1h --to {now}", "show {run}"])
def test_the_screens_of_outstanding_work(line):
    site = lost_payout_with_skips()
    attest(site, 80)
    line = line.replace("1h", site.at(1)).format(run=site.run_id, now=site.at(5))
    assert [each for each in assert_pastes_as_piped(site.voter, line) if "--as-of" in each]


@pytest.mark.parametrize("columns", WIDTHS)
@pytest.mark.parametrize("text", ["paid  twice --force " * 4, "it's $HOME", "2027-01-02T21:15:33Z", RUN])
def test_arguments_survive_in_every_kind_of_part(columns, text):
    words = ["resolve", RUN, "--done", "--because", text]
    command = shlex.join(["fencepost", *words])
    sentence = f"It failed with a stray ` at 2027-01-02T21:15:33Z. If it was done, run `{command}`, and wait."
    page = [ShellCommand(f"  {command}"), LabeledCommand("if so", command), sentence, Table((), [("why", sentence)])]
    shown = on_terminal(columns, lambda: stdio.write_stdout(stdio.render_page(page, local=True)))
    assert pasted(shown) == pasted(plain(page, local=True)) == [words] * 4
