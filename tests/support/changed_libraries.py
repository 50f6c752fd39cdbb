"""Makes a copy of an installed library that differs as a later release might."""

import re
import shutil
from importlib.util import find_spec
from pathlib import Path


def copy_with_changes(folder, package, changes):
    """Put `package` in `folder`, with each regular expression replaced in its code and in the names of its modules."""
    root = Path(find_spec(package).origin).absolute().parent
    sources = {path: path.read_text() for path in _modules(root)}
    changed = {}
    for pattern, replacement in changes.items():
        matching = [path for path, text in sources.items() if re.search(pattern, f"{path.stem} {text}")]
        assert matching, f"{package} no longer has {pattern}"
        for path in matching:
            name, text = changed.get(path, (path.name, sources[path]))
            changed[path] = re.sub(pattern, replacement, name), re.sub(pattern, replacement, text)
    _mirror(root, folder / package, changed)


def _modules(package):
    for each in package.iterdir():
        if each.suffix == ".py":
            yield each
        elif (each / "__init__.py").exists():
            yield from _modules(each)


def _mirror(source, target, changed):
    """Link whatever is unchanged, so that it is neither copied nor compiled again."""
    if source in changed:
        name, text = changed[source]
        target.with_name(name).write_text(text)
    elif source.name == "__pycache__":  # through a link, the changed modules would be cached in the original
        shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.pyc.*"))
    elif source.is_dir() and any(source in each.parents for each in changed):
        target.mkdir()
        for each in source.iterdir():
            _mirror(each, target / each.name, changed)
    else:
        target.symlink_to(source)
