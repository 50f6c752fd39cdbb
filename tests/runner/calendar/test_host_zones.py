"""A packaged installation uses the host's time zone data once it is newer than the bundled data."""

import sys
from datetime import datetime, timedelta
from importlib import metadata
from importlib.resources import files

import pytest

from fencepost.runner.calendar import zones

TOKYO = files("tzdata").joinpath("zoneinfo", "Asia", "Tokyo").read_bytes()
INDEX = "Z Europe/Berlin 1 - CET\nZ Mars/Base 9 - JST\nL Europe/Berlin Arctic/Longyearbyen\nL ../secret Etc/Other\n"


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that installs a database in which Berlin has Tokyo's rules."""

    def write(heading, berlin=TOKYO):
        for name, content in {
            "tzdata.zi": (heading + INDEX).encode(),
            "Europe/Berlin": berlin,
            "Mars/Base": TOKYO,
        }.items():
            (path := tmp_path / "zoneinfo" / name).parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
        monkeypatch.setattr(sys, "prefix", str(tmp_path))
        clear_caches()

    yield write
    monkeypatch.undo()
    clear_caches()


def clear_caches():
    for cached in (zones._host_zones, zones.version, zones.names, zones._names_by_lower_case, zones.zone):
        cached.cache_clear()


def hours(name):
    return datetime(2030, 1, 1, tzinfo=zones.zone(name)).utcoffset() / timedelta(hours=1)


def test_a_newer_database_supplies_rules_aliases_names_and_the_version(install):
    install("# version 2099c\n")
    assert [hours(name) for name in ("Europe/Berlin", "Arctic/Longyearbyen", "Mars/Base", "US/Eastern")] == [
        9,
        9,
        9,
        -5,
    ]
    assert zones.version() == "2099.3"
    assert "Etc/Other" not in zones.names()


@pytest.mark.parametrize("heading", ["# version 2020a\n", "# version unknown\n", ""])
def test_an_older_or_unlabelled_database_is_ignored(install, heading):
    install(heading)
    assert (hours("Europe/Berlin"), zones.version()) == (1, metadata.version("tzdata"))
    assert "Mars/Base" not in zones.names()


@pytest.mark.parametrize("content", [b"", b"text", TOKYO[:60], TOKYO[:-3]])
def test_a_damaged_file_falls_back_to_the_bundled_zone(install, content):
    install("# version 2099c\n", content)
    assert hours("Europe/Berlin") == 1
