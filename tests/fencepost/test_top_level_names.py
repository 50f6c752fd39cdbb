import subprocess
import sys
from pathlib import Path

PARTS = "fencepost.main, fencepost.process.voter.runner_process, fencepost.process.worker.worker_process"


def test_user_modules_named_like_our_packages_are_not_shadowed(tmp_path: Path) -> None:
    for name in ("cluster", "runner", "worker"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(f'{__name__} of the user was imported')\n")
    done = subprocess.run(
        [sys.executable, "-c", f"import {PARTS}"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
