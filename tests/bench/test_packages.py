from pathlib import Path

import pytest

from bench.peers import packages


def test_an_environment_is_reused_unless_its_python_is_gone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[Path] = []

    def makes(argv: list[str]) -> None:
        if "venv" in argv:
            interpreter = Path(argv[-1], "bin", "python")
            interpreter.parent.mkdir(parents=True, exist_ok=True)
            interpreter.touch()
            made.append(interpreter)

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(packages, "_run_install_step", makes)
    assert packages.python() == packages.python() == str(made[0])
    assert len(made) == 1
    made[0].unlink()
    assert Path(packages.python()).exists()
