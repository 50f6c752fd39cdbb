# `make demo` and `make test` are all a newcomer needs; both set up .venv from requirements.lock first.
PYTHON ?= python3
VENV := .venv
READY := $(VENV)/.ready
JOBS ?= 4

.PHONY: help demo test test-host check wheel deb search simulate simulate-calendar simulate-cluster simulate-crashes sweep mutants mutants-cluster storm bench lock clean

help:
	@echo "make demo    three voters and a worker on loopback, live, with the owner killed midway (Ctrl-C ends it; DEMO_SECONDS=25 ends by itself)"
	@echo "make test    the whole test suite, under 5 minutes on 2 cores"
	@echo "make test-host  what takes long, or needs more than Python: Node.js with npm, PostgreSQL, Prometheus, nginx, fish and zsh"
	@echo "make check   ruff, mypy --strict, import-linter"
	@echo "make wheel   the program as a file in dist/ that pipx and pip install"
	@echo "make deb     the same as a Debian package for this release of Debian, with services"
	@echo "make search  every interleaving of runs, attempts, owners, lives and crashes within small bounds; WALK=name, or WALK=--large for hours"
	@echo "make simulate SEEDS=1000           the whole product on virtual time under faults; each failure with a line that replays it"
	@echo "make simulate-cluster SEEDS=5000   the voter on virtual time under faults; each failure with a line that replays it"
	@echo "make simulate-calendar SEEDS=23516 the calendar against an oracle; so many seeds look at every change of every zone's clock once"
	@echo "make simulate-crashes SEEDS=50     a story per seed; every way of dying at every store operation of it"
	@echo "make sweep BYTES=20000             one byte changes in a voter's or worker's files; who neither notices nor is unharmed, with a line that replays it"
	@echo "make mutants                       deliberate faults in the product, and the seed or the walk that finds each; ONLY=word"
	@echo "make mutants-cluster               each guard taken away in turn, and what noticed"
	@echo "make storm SECONDS=600 SEED=1      kill -9, SIGSTOP and partitions over real voters; NETWORK=loopback|proxy|namespaces|all, FAULT=\"...\" takes a guard away"
	@echo "make bench BENCH=...                the voter beside etcd; BENCH=path: a run's whole way beside procrastinate; BENCH=\"--help\" tells what can be chosen"
	@echo "make lock    write requirements.lock anew from pyproject.toml"

$(READY): requirements.lock pyproject.toml
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo "fencepost needs Python 3.11 or newer; '$(PYTHON)' is older. Try: make PYTHON=python3.11 ..." >&2; exit 1; }
	@$(PYTHON) -m venv $(VENV) || { echo "cannot make a virtual environment: on Debian, apt-get install python3-venv" >&2; exit 1; }
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements.lock
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --no-deps --no-build-isolation --editable .
	@touch $(READY)

demo: $(READY)
	@$(VENV)/bin/python deploy/demo/demo.py

# Without bytecode on disk every process that a test starts would compile the whole program again.
test: $(READY)
	PYTHONDONTWRITEBYTECODE= $(VENV)/bin/python -m pytest -q -n $(JOBS) --dist load --maxschedchunk 1

# Pinned, and kept apart from what everybody installs.
$(VENV)/host: $(READY) tests/host.txt
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --upgrade --no-deps --target $@ -r tests/host.txt
	@npm install --silent --no-audit --no-fund --prefix $@ standardwebhooks@1.4.2 axe-core@4.14.1
	@touch $@

test-host: $(VENV)/host
	PYTHONDONTWRITEBYTECODE= PYTHONPATH=$(VENV)/host $(VENV)/bin/python -m pytest -q -n 3 -m host --ignore tests/deploy
	PYTHONDONTWRITEBYTECODE= PYTHONPATH=$(VENV)/host $(VENV)/bin/python -m pytest -q -m host tests/deploy

check: $(READY)
	$(VENV)/bin/ruff check .
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/mypy
	$(VENV)/bin/lint-imports --no-cache

# What an earlier build left would go into the wheel, files that are gone from the source among it.
wheel: $(READY)
	@rm -rf build/lib build/bdist.*
	@$(VENV)/bin/python -m pip wheel --quiet --disable-pip-version-check --no-deps --no-build-isolation --wheel-dir dist .
	@ls dist/*.whl

# A pip of its own: older ones cannot hold what a wheel needs to the hashes of the lock.
deb: wheel
	@rm -rf build/deb dist/*.deb
	@mkdir -p build/deb/fencepost
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --target build/deb/pip pip==26.3.1
	@cp -r deploy/debian deploy/systemd docs CHANGELOG.md requirements.lock dist/*.whl build/deb/fencepost
	@cd build/deb/fencepost && sha256sum *.whl | sed 's|\(.*\)  \(.*\)|fencepost[mcp] @ file://$(CURDIR)/build/deb/fencepost/\2 --hash=sha256:\1|' > program.txt
	@cd build/deb/fencepost && PIP="$(CURDIR)/$(VENV)/bin/python $(CURDIR)/build/deb/pip/pip" dpkg-buildpackage --build=binary --no-sign --no-check-builddeps
	@mv build/deb/*.deb dist
	@ls dist/*.deb

search: $(READY)
	$(VENV)/bin/python -m tests.explore.search $(WALK)

simulate: $(READY)
	PYTHONHASHSEED=0 $(VENV)/bin/python -m tests.explore.simulate.simulate $(or $(SEEDS),1000) $(or $(FIRST),0)

simulate-calendar: $(READY)
	$(VENV)/bin/python -m tests.explore.calendar.simulate $(or $(SEEDS),1000) $(or $(FIRST),0)

simulate-cluster: $(READY)
	PYTHONHASHSEED=0 $(VENV)/bin/python -m tests.explore.raft_faults.simulate $(or $(SEEDS),1000) $(or $(FIRST),0)

simulate-crashes: $(READY)
	PYTHONHASHSEED=0 $(VENV)/bin/python -m tests.explore.raft_faults.crashes 1 $(or $(SEEDS),50)

sweep: $(READY)
	$(VENV)/bin/python -m tests.explore.changed_bytes.sweep $(or $(BYTES),20000) $(or $(FIRST),0)

mutants: $(READY)
	$(VENV)/bin/python -m tests.explore.mutants.run product --every-check $(ONLY)

mutants-cluster: $(READY)
	$(VENV)/bin/python -m tests.explore.mutants.run cluster $(ONLY)

storm: $(READY)
	$(VENV)/bin/python -m tests.explore.storms.run $(or $(SECONDS),120) $(or $(SEED),1) $(or $(NETWORK),all) $(if $(FAULT),"$(FAULT)")

bench: $(READY)
	$(VENV)/bin/python -m bench $(BENCH)

lock: $(READY)
	$(VENV)/bin/python -m pip install --quiet pip-tools
	$(VENV)/bin/pip-compile --quiet --extra dev --extra mcp --allow-unsafe --generate-hashes --strip-extras --no-emit-index-url --no-emit-find-links --no-emit-options --no-emit-trusted-host --output-file requirements.lock pyproject.toml

clean:
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
