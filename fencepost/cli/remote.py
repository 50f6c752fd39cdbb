"""Runs API commands from a shell, and finds their configuration."""

import gc
import os
import shlex
import sys
import time
from argparse import Namespace
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from fencepost.cli.job_output import redirected_streams
from fencepost.cli.shell import Shell
from fencepost.cli.stdio import ask_yes_no, is_terminal, render_page, warn, write_line, write_stdout
from fencepost.client.operator_calls import UNREACHABLE_ADVICE
from fencepost.client.sync import Client, RetryPolicy, http_client
from fencepost.config.client_file import ClientSource, find_client_source, load_client, sibling_recovery_config
from fencepost.config.layout import FOLDER, LOOPBACK, NAMES_FILE
from fencepost.errors import Exit, InputError
from fencepost.manual import cite
from fencepost.manual.kubernetes import INSPECT_POD, is_in_pod

ETC = (Path("/etc/fencepost"), Path("/etc/fencepost-worker"))
"""The Debian package's directories for a voter and a worker."""
RESTART_ADVICE = "if `fencepost dev` or `fencepost up` has stopped, start it again with the same arguments"
VOTER_HOST_ADVICE = f"run this on a host with a running voter, or see {cite('docs/operate/remote-access.md')}"
LOCAL_VOTER_ADVICE = (
    "start this host's voter (`fencepost doctor` shows how), or run this on another voter's host."
    f" If all voters have lost their disks, see {cite('docs/incidents/disaster-recovery.md')}"
)
POD_ADVICE = f"run this in the pod of a running voter, and check the others with {INSPECT_POD}"
GC_THRESHOLD = 100_000
"""Allocations between cycle collections. At Python's default, a long list's rows are scanned many times."""
SWITCH_INTERVAL_S = 0.0001
"""At Python's default of 5 ms, a prefetching thread would send its request only after the current page is printed."""


def run_api_command(arguments: Namespace, environ: Mapping[str, str]) -> Exit:
    """Call the parsed command's `do` handler with a `Shell` on this process's streams, clock and configuration."""
    shell = Shell(
        connect=cache(lambda: client_from_config(find_config(arguments, environ))),
        write=lambda text, _: write_stdout(text),
        write_error=lambda text: write_line(text, sys.stderr),
        warn=warn,
        now_ms=lambda: time.time_ns() // 1_000_000,
        render=render_page,
        confirm=ask_yes_no if is_terminal() else None,
        sleep=time.sleep,
        streams=True,
        pipes=redirected_streams,
        recovery_config=lambda: sibling_recovery_config(find_config(arguments, environ)),
    )
    exit_code: Exit = arguments.do(arguments, shell)
    return exit_code


def tune_for_long_lists() -> None:
    """Set the process's garbage collection threshold and thread switch interval."""
    gc.set_threshold(GC_THRESHOLD)
    sys.setswitchinterval(SWITCH_INTERVAL_S)


def find_config(arguments: Namespace, environ: Mapping[str, str]) -> ClientSource:
    """Return the client configuration: `--config`, the environment's, the working directory's or the installed one.

    Raises:
        InputError: there is none, or the working directory's cannot be trusted.
    """
    if arguments.config:
        return Path(arguments.config)
    if (source := find_client_source(environ)) is not None:
        return source
    found = Path(FOLDER, "operator.toml")
    if not os.access(found, os.F_OK):  # also true if this user cannot search the directory
        installed = ETC[0] / found.name
        if os.access(installed, os.R_OK):  # normally only for root
            return installed
        suggested = _suggest_config() or "DIR/operator.toml"
        raise InputError(
            f"no configuration: pass --config {suggested}, or set FENCEPOST_CONFIG to it, or FENCEPOST_CLIENT_SECRET"
        )
    if not is_own_file(found) or not is_loopback_only(load_client(found).management_urls):
        raise untrusted_config_error(found, found)
    return found


def is_own_file(file: Path) -> bool:
    """Return whether the file exists and belongs to this process's user; False on Windows, which reports no owner."""
    return hasattr(os, "geteuid") and file.exists() and file.stat().st_uid == os.geteuid()


def untrusted_config_error(file: Path, option: Path) -> InputError:
    """Return the error for a file in the working directory that is used only if `--config option` selects it."""
    return InputError(
        f"{file} belongs to another user or refers to another host; if you trust it, pass --config {option}"
    )


def _suggest_config() -> str | None:
    """Return the first readable client configuration in the usual locations, as a shell-quoted path, or None."""
    folders = (Path(FOLDER), Path(), Path("~/fencepost").expanduser(), ETC[0])
    files = (folder / f"{role}.toml" for folder in folders for role in ("operator", "viewer", "recovery", "inspector"))
    return next((shlex.quote(str(file)) for file in files if os.access(file, os.R_OK)), None)


def is_loopback_only(urls: Iterable[str]) -> bool:
    """Return whether all URLs are local. An untrusted directory could otherwise send any file away as the token."""
    return all(urlsplit(url).hostname == LOOPBACK for url in urls)


def client_from_config(source: ClientSource) -> Client:
    """Return a retrying, prefetching HTTP client for a configuration file or secret."""
    config = load_client(source)
    retry = RetryPolicy(mono_s=time.monotonic, sleep=time.sleep)
    advice = _unreachable_advice(source, config.management_urls)
    return replace(http_client(config, retry, config.tls, unreachable_advice=advice), prefetch=True)


def _unreachable_advice(source: ClientSource, urls: Iterable[str]) -> str:
    """Return what to do if no voter accepts a connection. Only a folder with the cluster token is a voter's."""
    if not isinstance(source, Path):
        return VOTER_HOST_ADVICE if is_loopback_only(urls) else UNREACHABLE_ADVICE
    folder = source.absolute().parent
    if folder.name == FOLDER or os.access(folder / NAMES_FILE, os.F_OK):
        return RESTART_ADVICE
    if not is_loopback_only(urls):
        return UNREACHABLE_ADVICE
    if is_in_pod():
        return POD_ADVICE
    return LOCAL_VOTER_ADVICE if os.access(folder / "credentials" / "cluster.token", os.F_OK) else VOTER_HOST_ADVICE
