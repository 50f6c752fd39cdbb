"""Follows the advice of a refused apply, as an operator who knows which schedules were renamed. It never forces."""

from dataclasses import replace
from typing import NamedTuple

from tests.explore.simulate.careless.project import Release


class Remedy(NamedTuple):
    """The file to apply, and whether to add `--prune` and `--immediately`."""

    release: Release
    prunes: bool = False
    is_immediate: bool = False

    def advised_by(self, refusal, former_names):
        """Return this remedy with the first fix that a refusal names and that it lacks; unchanged if there is none."""
        release = self.release
        if "renamed_from" in refusal and release.former_names != former_names:
            return self._replace(release=replace(release, former_names=former_names))
        if "--prune" in refusal and not self.prunes:
            return self._replace(prunes=True)
        return self._replace(is_immediate=True) if "--immediately" in refusal else self
