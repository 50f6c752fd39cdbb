"""Follows the advice of a refused apply, as an operator who knows which schedules were renamed. It never forces."""

import re
from dataclasses import replace
from datetime import datetime
from typing import NamedTuple

from tests.explore.simulate.careless.project import Release

_START = re.compile(r'start = "([^"]+)"')


class Remedy(NamedTuple):
    """The file to apply, and whether to add `--prune`."""

    release: Release
    prunes: bool = False

    def advised_by(self, refusal, former_names):
        """Return this remedy with the first fix that a refusal names and that it lacks; unchanged if there is none."""
        release = self.release
        if "renamed_from" in refusal and release.former_names != former_names:
            return self._replace(release=replace(release, former_names=former_names))
        if "--prune" in refusal and not self.prunes:
            return self._replace(prunes=True)
        if start := _START.search(refusal):
            timetable = replace(release.terms.timetable, start=datetime.fromisoformat(start[1]))
            return self._replace(release=replace(release, terms=release.terms._replace(timetable=timetable)))
        return self
