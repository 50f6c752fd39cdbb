"""Install the interpreter that the Debian package and the local image bring: `bundle.py ROOT PREFIX`.

It is conda-forge's latest build of the Python in `.python-version`. Its files go to ROOT/PREFIX, and work at PREFIX.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

VERSION: Final = (Path(__file__).parents[2] / ".python-version").read_text(encoding="utf-8").strip()
OMITTED_PACKAGES: Final = ("_openmp_mutex", "ca-certificates", "ld_impl_*", "libgcc", "libgomp", "pip", "tk", "tzdata")
"""Debian supplies these, or nothing uses them."""
OMITTED_FILES: Final = (
    "bin/[!p]*",
    "conda-meta",
    "etc",
    "lib/*.a",
    "lib/cmake",
    "lib/pkgconfig",
    "lib/python3*/idlelib",
    "lib/python3*/lib-dynload/_*test*",
    "lib/python3*/lib-dynload/_tkinter.*",
    "lib/python3*/site-packages/*",
    "lib/python3*/test",
    "lib/python3*/tkinter",
    "lib/python3*/turtle*",
    "lib/terminfo",
    "share",
    "ssl/certs",
    "ssl/misc",
    "**/__pycache__",
)
SYSTEM_LINKS: Final = {
    # This ncurses files a terminal under the code of its initial: dumb, linux, rxvt, screen, tmux, vt100 and xterm.
    **{f"share/terminfo/{ord(initial):x}": f"/lib/terminfo/{initial}" for initial in "dlrstvx"},
    "share/zoneinfo": "/usr/share/zoneinfo",
    "ssl/cert.pem": "/etc/ssl/certs/ca-certificates.crt",
    "ssl/certs": "/etc/ssl/certs",
}


def install(folder: Path, prefix: Path) -> None:
    """Download the interpreter and its libraries. OpenSSL and Python have `prefix` written into their binaries."""
    source = ["--override-channels", "--channel", "conda-forge", f"python={VERSION}"]
    # Without --always-copy, the files would be hard links into micromamba's cache.
    options = ["--yes", "--quiet", "--no-pyc", "--always-copy", "--prefix", folder, "--relocate-prefix", prefix]
    subprocess.run(["micromamba", "create", *options, *source], check=True)  # noqa: S603, S607 - the builder's own


def remove(path: Path) -> None:
    """Delete a file, a link or a whole folder."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def select_packages(folder: Path) -> None:
    """Delete the omitted packages. List the others in `licenses/packages.txt`, beside the texts of their licences."""
    lines = []
    (licenses := folder / "licenses").mkdir()
    for record in sorted(folder.glob("conda-meta/*.json")):
        package = json.loads(record.read_bytes())
        if any(map(Path(package["name"]).match, OMITTED_PACKAGES)):
            for name in package["files"]:
                remove(folder / name)
            continue
        lines.append("{name} {version} {build}: {license}\n".format_map(package))
        if package["license"] != "blessing":  # SQLite is in the public domain, and has no text
            shutil.copytree(Path(package["extracted_package_dir"], "info/licenses"), licenses / package["name"])
    (licenses / "packages.txt").write_text("".join(lines), encoding="utf-8")


def prune(folder: Path) -> None:
    """Delete the omitted files, and then the empty folders."""
    for pattern in OMITTED_FILES:
        for path in list(folder.glob(pattern)):
            remove(path)
    for path in sorted(folder.rglob("*"), reverse=True):
        if path.is_dir() and not any(path.iterdir()):
            remove(path)


def main(root: Path, prefix: Path) -> None:
    """Install the interpreter, with the system's CAs and time zones in place of its own."""
    if shutil.which("micromamba") is None:
        sys.exit(f"micromamba is missing: install it, because it downloads Python {VERSION} (docs/start/install.md)")
    folder = root.absolute() / prefix.relative_to("/")
    install(folder, prefix)
    select_packages(folder)
    prune(folder)
    for name, target in SYSTEM_LINKS.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).symlink_to(target)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
