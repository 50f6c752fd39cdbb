"""Replaces a voter's data directory, wherever it is stored.

An ordinary directory is renamed as a whole. An *anchored* one, which is a mount point or a link, stays in place, and
its drafts and old data are kept inside it. Its files then move one by one. No voter starts without raft.db, so that
file leaves first and arrives last. The lock file stays, as does everything else that shares the disk.
"""

import json
import os
import shlex
import shutil
from collections.abc import Iterable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from fencepost.cluster.storage.disk_identity import GROWN, LOCK_NAME
from fencepost.cluster.storage.raft_db_schema import FILE_NAME as RAFT
from fencepost.errors import Failure
from fencepost.fsync import sync_folder
from fencepost.provisioning.atomic_files import rename_into_place
from fencepost.provisioning.mounts import LOST_AND_FOUND, give_to_owner, is_anchored

LEAVING: Final = ".leaving"
"""In an anchored directory: collects the old files, and gets its final name once it has them all."""
VOTER_FILES: Final = (
    "raft.*",
    "checkpoint.*",
    "addresses.json",
    "invitations.json",
    "worker-to-register.json",
    "joined",
    "retired",
    GROWN,
)
"""Everything in a data directory that belongs to one disk identity."""


def workspace(data_dir: Path) -> Path:
    """Return the folder for a data directory's drafts and old data, from which a rename reaches it."""
    return data_dir if is_anchored(data_dir) else data_dir.parent


def is_vacant(data_dir: Path) -> bool:
    """Return whether there is nothing to move aside."""
    if is_anchored(data_dir):
        return not _voter_files(data_dir) and not (data_dir / LEAVING).exists()
    return not data_dir.is_dir() or not any(data_dir.iterdir())


def _voter_files(folder: Path) -> list[Path]:
    return sorted(each for each in folder.iterdir() if any(map(each.match, VOTER_FILES)))


def aside_path(data_dir: Path) -> Path:
    """Return the first free `NAME.old-N` in a data directory's workspace."""
    candidates = (workspace(data_dir) / f"{data_dir.name}.old-{n}" for n in count(1))
    return next(each for each in candidates if not os.path.lexists(each))


def move_aside(data_dir: Path, aside: Path | None = None) -> Path:
    """Durably move a voter's data to `aside`, by default its `aside_path`, and return that path.

    Raises:
        OSError: some or all of it may have moved. The next call moves the rest.
    """
    aside = aside or aside_path(data_dir)
    source = _collect_old_files(data_dir) if is_anchored(data_dir) else data_dir
    source.rename(aside)
    sync_folder(aside.parent)
    return aside


def finish_moving_aside(data_dir: Path, aside: Path | None = None) -> None:
    """Complete an interrupted `move_aside`, if there is one, so that the old data can be read."""
    if (data_dir / LEAVING).exists() and not (data_dir / RAFT).exists():
        move_aside(data_dir, aside)


def _collect_old_files(data_dir: Path) -> Path:
    leaving = data_dir / LEAVING
    leaving.mkdir(mode=0o700, exist_ok=True)
    sync_folder(data_dir)
    # A voter that started with raft.db but without its WAL would have forgotten votes and entries.
    _move_files(data_dir.glob(RAFT), data_dir, leaving)
    _move_files(_voter_files(data_dir), data_dir, leaving)
    return leaving


def install(draft: Path, data_dir: Path, command: str) -> None:
    """Durably turn a finished draft in its workspace into a vacant data directory.

    If this is interrupted, it can be repeated for as long as the draft exists. Raises Failure or OSError.
    """
    if not is_anchored(data_dir):
        rename_into_place(draft, data_dir, command)
        return
    visible = {each.name for each in data_dir.glob("[!.]*")}  # drafts are hidden
    if visible <= {LOCK_NAME, LOST_AND_FOUND}:
        with suppress(PermissionError):  # a volume may belong to root, and be writable for a group
            data_dir.chmod(0o700)  # everyone can read a new file system
    (data_dir / LOCK_NAME).touch()
    for path in (data_dir / LOCK_NAME, *draft.iterdir()):
        give_to_owner(path, data_dir)
    _move_files((each for each in draft.iterdir() if each.name not in {RAFT, LOCK_NAME}), draft, data_dir)
    _move_files(draft.glob(RAFT), draft, data_dir)
    shutil.rmtree(draft)
    sync_folder(draft.parent)


def _move_files(files: Iterable[Path], source: Path, target: Path) -> None:
    for file in sorted(files):
        file.rename(target / file.name)
    sync_folder(target)
    sync_folder(source)


def require_replaceable(data_dir: Path, others: Iterable[Path] = ()) -> None:
    """Raise Failure if there is a `layout_problem`."""
    if (problem := layout_problem(data_dir, others)) is not None:
        raise Failure(f"{problem}. Nothing was changed")


def layout_problem(data_dir: Path, others: Iterable[Path] = ()) -> str | None:
    """Return why this user cannot replace a voter's data directory and create the `others`, with the fix; or None."""
    try:
        return _find_layout_problem(data_dir, others)
    except OSError as error:
        return f"{error.filename}: {error.strerror}; run this as the voter's user, and check the disk"


def _find_layout_problem(data_dir: Path, others: Iterable[Path]) -> str | None:
    for each in (data_dir, *others):
        if each.is_symlink() and not each.exists():
            target = os.path.realpath(each)
            return (
                f"{each} links to {target}, which does not exist; mount its disk, and if that is new, run"
                f" `mkdir -p {shlex.quote(target)}` and give that directory to the voter's user"
            )
        folder = workspace(each)
        if folder.exists() and not os.access(folder, os.W_OK):
            problem = f"{folder} cannot be written, and new data directories are created there; make it writable"
            # An unfinished `grow` has staged configuration files with the present path.
            can_move_down = os.access(data_dir, os.W_OK) and not (data_dir / GROWN).exists()
            if folder == data_dir.parent and can_move_down:
                return f"{problem}, or {_subdirectory_advice(data_dir)}"
            return problem
    return None


def _subdirectory_advice(data_dir: Path) -> str:
    """Return how to move a voter one level down. It uses patterns, because stopping a voter changes its files."""
    inner = data_dir / "voter"
    source, target = shlex.quote(f"{data_dir}/"), shlex.quote(str(inner))
    names = " -o ".join(f"-name {shlex.quote(each)}" for each in VOTER_FILES)
    move = rf"find {source} -mindepth 1 -maxdepth 1 \( {names} \) -exec mv {{}} {target} \;"
    setting = f"data_dir = {json.dumps(str(inner), ensure_ascii=False)}"
    return f"stop the voter, run `mkdir -m 700 {target} && {move}` as its user, and set `{setting}`"
