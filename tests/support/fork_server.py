"""A program that imports modules once, and then forks a process for each request. `forked.py` is its client.

It imports nothing from the tests, because the build of an earlier release runs it too.
"""

import gc
import json
import os
import runpy
import signal
import socket
import sys
from importlib import import_module

MAX_REQUEST_BYTES = 1 << 16


def serve(requests: socket.socket) -> dict:
    """Fork for each request, and exit when the client does. Returns only in a forked process, with its request."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reaps the processes that wait
    while True:
        message, descriptors, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, 2)
        if not message:
            os._exit(0)
        log, replies = descriptors
        if os.fork() == 0:
            requests.close()
            fork_and_report(replies)
            redirect_output(log)
            return json.loads(message)
        os.close(log)
        os.close(replies)


def fork_and_report(replies: int) -> None:
    """Return in a new process, which leads a session. Its parent reports its pid, and then its exit."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if os.fork() == 0:
        os.setsid()
        os.write(replies, json.dumps(os.getpid()).encode())
        os.close(replies)
        return
    try:
        _, status, usage = os.wait3(0)
        os.write(replies, json.dumps([os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime]).encode())
    finally:
        os._exit(0)


def redirect_output(descriptor: int) -> None:
    os.dup2(descriptor, sys.stdout.fileno())
    os.dup2(descriptor, sys.stderr.fileno())
    os.close(descriptor)


def detach() -> None:
    """Let the client's child exit, because some tests expect their process to have no children."""
    if os.fork():
        os._exit(0)
    os.setsid()
    redirect_output(os.open(os.devnull, os.O_WRONLY))


def run_module(folder: str, module: str, arguments: list[str]) -> None:
    """Continue as `python -m` would in a folder."""
    os.chdir(folder)
    sys.path.insert(0, folder)
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    gc.disable()
    for name in sys.argv[2:]:
        import_module(name)
    gc.freeze()  # or each process would copy the pages of every object
    gc.enable()
    detach()
    run_module(**serve(socket.socket(fileno=int(sys.argv[1]))))
