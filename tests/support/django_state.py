"""Checks on the real Django that concurrent attempts have separate objects of each class that causes no warning.

Usage: python -m tests.support.django_state FOLDER
"""

import asyncio
import itertools
import os
import sys
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

from tests.support.tasks import read_in_concurrent_attempts

_LANGUAGES = itertools.cycle(["de", "fr", "es"])


def _activate_next_language():
    translation = import_module("django.utils.translation.trans_real")
    translation.activate(next(_LANGUAGES))
    return translation.catalog()


PROBES = {
    "django.core.cache.backends.base.BaseCache": lambda: resolve_name("django.core.cache:caches")["default"],
    "django.db.backends.base.base.BaseDatabaseWrapper": lambda: resolve_name("django.db:connections")["default"],
    "django.utils.translation.trans_real.DjangoTranslation": _activate_next_language,
}
"""For each class, a function that returns the caller's own object."""


def import_path():
    """Return the PYTHONPATH of a host test's subprocess."""
    paths = [Path(__file__).parents[2], *(Path(each).absolute() for each in os.environ["PYTHONPATH"].split(":"))]
    return ":".join(map(str, paths))


async def check(folder):
    storages = resolve_name("django.core.files.storage:storages")
    for is_async in (False, True):
        for name, probe in PROBES.items():
            inherited = probe()
            first, second = await read_in_concurrent_attempts(folder, probe, is_async=is_async)
            assert all(isinstance(each, resolve_name(name)) for each in (inherited, first, second)), name
            assert len({id(inherited), id(first), id(second)}) == 3, name
        language = resolve_name("django.utils.translation:get_language")
        before = language()
        await read_in_concurrent_attempts(folder, _activate_next_language, is_async=is_async)
        assert language() == before
        # Storages are not per-thread state: as the manual says, Django has one of each for the whole process.
        first, second = await read_in_concurrent_attempts(folder, lambda: storages["default"], is_async=is_async)
        assert first is second is await asyncio.to_thread(storages.__getitem__, "default")


if __name__ == "__main__":
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    resolve_name("django.conf:settings").configure(DATABASES={"default": database})
    import_module("django").setup()
    asyncio.run(check(Path(sys.argv[1])))
