# Every target creates .venv from requirements.lock first. Start with `make demo` and `make test`.
PYTHON_VERSION := $(shell cat .python-version)
PYTHON ?= $(or $(shell command -v python$(PYTHON_VERSION)),python3)
VENV := .venv
READY := $(VENV)/.ready-$(PYTHON_VERSION)
# The quick tests only compute. Of the others, many wait for the processes that they start.
JOBS ?= $(if $(filter test,$@),2,$(if $(filter test-integration extended-slow durations,$@),7,3))
# A release needs these parts. The others look for new faults or nearly repeat the gate, in .github/workflows/search.yml.
RELEASE_PARTS := slow host exhaustive exclusive vm
PARTS := $(RELEASE_PARTS) model mutants storms seeds pairs soak newest
PART ?= $(PARTS)
HELM ?= $(or $(wildcard /opt/kubernetes/bin/helm),helm)
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
# Without bytecode on disk, every process that a test starts would compile the whole program again.
TEST_ENV := PYTHONHASHSEED=0 PYTHONDONTWRITEBYTECODE=
# No test uses these plugins, which every pytest process would import.
NO_PLUGINS := $(addprefix -p no:,anyio platformdirs schemathesis time_machine)
PYTEST = $(VENV)/bin/python -m pytest -q -rfEs $(NO_PLUGINS) -n $(JOBS) $(addprefix --journal=,$(TEST_JOURNAL)) $(addprefix --without=,$(TEST_WITHOUT))
HOST_PYTEST = $(TEST_ENV) PYTHONPATH=$(VENV)/host $(PYTEST) --dist loadgroup
HOST_PACKAGES := --no-deps -r tests/host.txt
LOCK_FLAGS := --quiet --upgrade --allow-unsafe --generate-hashes --strip-extras --no-emit-index-url --no-emit-find-links --no-emit-options --no-emit-trusted-host

.PHONY: help demo test test-dependencies test-integration test-dist test-with-frameworks test-extended durations release-check release-report check generate docs wheel deb dist image search simulate simulate-calendar simulate-cluster simulate-crashes sweep mutants mutants-cluster storm bench lock clean

help:
	@echo "make demo               Run three voters and a worker, kill the owner and check every run (30 s; DEMO_SECONDS=0 runs until Ctrl-C)"
	@echo "make test               Run the quick tests"
	@echo "make test-integration   Run the rest of the CI gate: slower tests, real processes, upgrades (.ci/install installs what they need)"
	@echo "make test-extended      Run the tests outside the gate (PART=one of: $(PARTS); needs .ci/install --extended)"
	@echo "make release-check      Run the gate and the parts that a release needs; resumes (PART=gate or others runs only those)"
	@echo "make release-report     Report the stored results of the release check, without running anything"
	@echo "make durations          Measure the tests, and choose the quick and the slow ones again (TEST_JOURNAL=file reuses a gate's journal)"
	@echo "make check              Run ruff, mypy, import-linter and pip check"
	@echo "make generate           Rewrite the generated files: references, tables, OpenAPI contracts and expected CLI output"
	@echo "make docs               Build the manual as a site in build/site, which works offline"
	@echo "make wheel              Build the sdist, and a wheel from it, in dist/"
	@echo "make deb                Build a Debian package in dist/ (debhelper, micromamba)"
	@echo "make dist               Build a release in dist/: sdist, wheel, Debian package, chart, manual and checksums (debhelper, micromamba, helm)"
	@echo "make test-dist          Install the wheel in dist/ outside the checkout, and run the README's examples"
	@echo "make image              Build and test the container image without a registry (root, buildah, mmdebstrap, micromamba; BUILD_FLAGS=...)"
	@echo "make search             Check every interleaving within small bounds (WALK=name, or WALK=--large for hours)"
	@echo "make simulate           Simulate the whole product under faults (SEEDS=1000 FIRST=0)"
	@echo "make simulate-cluster   Simulate the Raft layer under faults (SEEDS=1000 FIRST=0)"
	@echo "make simulate-calendar  Compare the calendar with an oracle (SEEDS=23516 covers every zone transition)"
	@echo "make simulate-crashes   Crash a voter at every storage operation (SEEDS=50)"
	@echo "make sweep              Corrupt single bytes of stored files and check the result (BYTES=20000)"
	@echo "make mutants            Check that each runner and worker mutant is killed (ONLY=word)"
	@echo "make mutants-cluster    Check that each cluster mutant is killed (ONLY=word)"
	@echo "make storm              Kill, pause and partition real voters (SECONDS=120 SEED=1 NETWORK=loopback|proxy|namespaces|all FAULT=name)"
	@echo "make bench              Run benchmarks (BENCH=--help lists them)"
	@echo "make lock               Lock the latest release of each library, for the product and the site generator"

# Expands to "yes" if the interpreter $1 is new enough, and has the module $2.
is_usable = $(shell $1 -c 'import sys, $2; sys.exit(sys.version_info < tuple(map(int, "$(PYTHON_VERSION)".split("."))))' 2>/dev/null && echo yes)
require_python = $(if $(call is_usable,$(PYTHON),venv),,$(error Fencepost needs Python $(PYTHON_VERSION), but $(PYTHON) is older or missing: install it, or name it with PYTHON=PATH))

# A usable environment keeps its interpreter. Any other is replaced, such as one that an older Python created.
$(READY): requirements.lock pyproject.toml
	@$(if $(call is_usable,$(VENV)/bin/python,pip),,$(require_python)$(PYTHON) -m venv --clear $(VENV))
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes --no-deps -r requirements.lock
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --no-deps --no-build-isolation --editable .
	@touch $(READY)

demo: $(READY)
	@$(VENV)/bin/python deploy/demo/demo.py

test: $(READY)
	$(TEST_ENV) $(PYTEST) --dist load --maxschedchunk 25 --tier quick

# Packages that only the host tests need, kept out of the main environment.
# gevent is kept off their path too, because the task server preloads less where it is installed.
$(VENV)/host: $(READY) tests/host.txt
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --no-compile --upgrade --target $@ $(HOST_PACKAGES)
	@rm -rf $@/patchers && mkdir $@/patchers && mv $@/gevent $@/patchers
	@npm install --silent --no-audit --no-fund --prefix $@ standardwebhooks@1.4.2 axe-core@4.14.2
	@touch $@

test-dependencies: $(VENV)/host $(VENV)/docs/.ready

test-integration: $(VENV)/host
	$(HOST_PYTEST) --tier integration

test-extended: $(addprefix extended-,$(PART))

$(addprefix extended-,slow host exhaustive vm storms seeds model mutants pairs soak): extended-%: $(VENV)/host
	$(HOST_PYTEST) --tier $*

extended-exclusive: $(VENV)/host
	$(HOST_PYTEST) --tier exclusive -n 1

# The newest version that pyproject.toml allows of each dependency, and the newest of each package in tests/host.txt.
# A package in both gets one version, or a namespace package such as opentelemetry would mix two.
# The browser tests find axe-core only in the main environment.
extended-newest: UNPINNED := $(VENV)/unpinned
extended-newest: $(VENV)/host
	rm -rf $(UNPINNED)
	$(MAKE) $(UNPINNED)/$(notdir $(READY)) VENV=$(UNPINNED)
	sed 's/==.*//' tests/host.txt > $(UNPINNED)/host.txt
	$(MAKE) $(UNPINNED)/host VENV=$(UNPINNED) HOST_PACKAGES='-r $(UNPINNED)/host.txt'
	$(UNPINNED)/bin/python -m pip freeze --path $(UNPINNED)/host > $(UNPINNED)/constraints.txt
	cat $(UNPINNED)/constraints.txt
	$(UNPINNED)/bin/python -m pip install --disable-pip-version-check --no-build-isolation --upgrade --upgrade-strategy eager --constraint $(UNPINNED)/constraints.txt --editable '.[kubernetes,mcp]'
	$(MAKE) --keep-going test test-integration extended-slow test-with-frameworks VENV=$(UNPINNED)

# The host tests outside the gate that run tasks under Django, Flask, anyio and other libraries.
test-with-frameworks: $(VENV)/host
	$(HOST_PYTEST) --tier host tests/worker/engine tests/processes/frameworks

extended-%:
	@echo "make test-extended has no part '$*'; choose from: $(PARTS)" >&2; exit 2

# Runs only the tests that the journal lacks. Without TEST_JOURNAL, the journal is new.
# Do not give TEST_JOURNAL itself a default here: GNU Make 4.3 would then hide it from every sub-make.
durations: JOURNAL := $(or $(TEST_JOURNAL),build/durations.jsonl)
durations: $(VENV)/host
	@mkdir -p build && rm -f build/durations.jsonl
	$(HOST_PYTEST) --journal=$(JOURNAL) --tier quick --tier integration --tier slow
	$(VENV)/bin/python -m tests.project.durations $(JOURNAL)

# A flag with a variable's value, if that was set on the command line: the environment must not narrow the check.
option = $(if $(filter command line,$(origin $2)),$1 $($2))

# Uses the same Python as the gate, so that all parts share one environment.
release-check:
	$(if $(call option,set,FRESH_SEEDS),$(error The release check has fixed seeds. Use: make test-extended PART=seeds FRESH_SEEDS=$(FRESH_SEEDS)))
	@.ci/install --extended
	@$(MAKE) --no-print-directory test-dependencies PYTHON=$$(.ci/python)
	@$(VENV)/bin/python -m tests.release.check $(RELEASE_PARTS) $(call option,--only,PART) $(call option,--without,WITHOUT)

release-report: $(READY)
	@$(VENV)/bin/python -m tests.release.check $(RELEASE_PARTS) --only $(call option,--without,WITHOUT)

check: $(READY)
	$(VENV)/bin/ruff check .
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/mypy
	$(VENV)/bin/lint-imports --no-cache
	$(VENV)/bin/python -m pip check

generate: $(READY)
	@for name in $(basename $(notdir $(wildcard contracts/openapi/*.yaml))); do \
	  contract=$$($(VENV)/bin/python -m contracts.generator.$$(echo $$name | tr - _)) || exit; \
	  printf '%s\n' "$$contract" > contracts/openapi/$$name.yaml; \
	done
	@$(VENV)/bin/python -m tests.project.cli_reference
	@$(VENV)/bin/python -m tests.project.design_tables
	@FENCEPOST_REWRITE_SCREENS=1 $(TEST_ENV) $(VENV)/bin/python -m pytest -q $(NO_PLUGINS) tests/fencepost/cli/test_screens.py

# The generator has an environment of its own.
$(VENV)/docs/.ready: deploy/manual/requirements.lock | $(READY)
	@$(VENV)/bin/python -m venv --clear $(@D)
	@$(@D)/bin/python -m pip install --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r $<
	@touch $@

docs: $(VENV)/docs/.ready
	@rm -rf build/site build/doctrees
	@$(VENV)/docs/bin/python deploy/manual/bundle.py build/manual
	@$(VENV)/docs/bin/sphinx-build --quiet --jobs auto --fail-on-warning --nitpicky --conf-dir deploy/manual --doctree-dir build/doctrees build/manual build/site
	@ls build/site/index.html

# Clean first: an older wheel would go into the package. pip's cache would return the wheel of an earlier sdist.
wheel: $(READY)
	@rm -f dist/fencepost-*.whl dist/SHA256SUMS
	@$(VENV)/bin/python -c 'from setuptools.build_meta import build_sdist; build_sdist("dist")' >/dev/null
	@$(VENV)/bin/python -m pip wheel --quiet --disable-pip-version-check --no-cache-dir --no-deps --no-build-isolation --wheel-dir dist dist/fencepost-$(VERSION).tar.gz
	@ls dist/*.whl

# Uses a recent pip: older ones cannot check a wheel's dependencies against the hashes in the lock.
deb: wheel
	@rm -rf build/deb dist/*.deb
	@mkdir -p build/deb/fencepost
	@$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --target build/deb/pip pip==26.3.1
	@cp -r deploy/debian deploy/systemd CHANGELOG.md requirements.lock dist/*.whl build/deb/fencepost
	@$(VENV)/bin/python deploy/manual/bundle.py build/deb/fencepost/docs
	@cd build/deb/fencepost && sha256sum *.whl | sed 's|\(.*\)  \(.*\)|fencepost[mcp] @ file://$(CURDIR)/build/deb/fencepost/\2 --hash=sha256:\1|' > program.txt
	@cd build/deb/fencepost && PIP="$(CURDIR)/$(VENV)/bin/python $(CURDIR)/build/deb/pip/pip" \
	  BUNDLE_PYTHON="$(CURDIR)/$(VENV)/bin/python $(CURDIR)/deploy/interpreter/bundle.py" dpkg-buildpackage --build=binary --no-sign --no-check-builddeps
	@mv build/deb/*.deb dist
	@ls dist/*.deb

# Starts from an empty directory, because .github/workflows/release.yml publishes every file in it.
dist:
	@command -v $(HELM) >/dev/null || { echo "$(HELM) is missing: run .ci/install, or set HELM" >&2; exit 1; }
	@command -v dh >/dev/null || { echo "debhelper is missing: on Debian, apt-get install debhelper" >&2; exit 1; }
	@rm -rf dist
	@$(MAKE) --no-print-directory deb docs
	@$(HELM) package deploy/helm/fencepost --destination dist >/dev/null
	@mv dist/fencepost-$(VERSION).tgz dist/fencepost-chart-$(VERSION).tgz
	@tar --create --gzip --file dist/fencepost-manual-$(VERSION).tar.gz --owner=0 --group=0 --transform 's/^site/fencepost-manual-$(VERSION)/' --directory build site
	@cd dist && sha256sum fencepost* > SHA256SUMS
	@cat dist/SHA256SUMS

# Builds nothing, so that the wheel that was tested is the one that is published.
test-dist: $(READY)
	@test -f dist/SHA256SUMS || { echo "dist/ has no release: run make dist" >&2; exit 1; }
	$(TEST_ENV) TEST_BUILT_WHEEL=1 $(PYTEST) -n 0 --tier host tests/deploy/test_wheel.py -k test_the_wheel
	cd dist && sha256sum --check --strict SHA256SUMS

image: wheel
	deploy/container/build-local.sh $(BUILD_FLAGS)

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

mutants: $(VENV)/host
	PYTHONPATH=$(VENV)/host $(VENV)/bin/python -m tests.explore.mutants.run product --every-check $(ONLY)

mutants-cluster: $(READY)
	$(VENV)/bin/python -m tests.explore.mutants.run cluster $(ONLY)

storm: $(READY)
	$(VENV)/bin/python -m tests.explore.storms.run $(or $(SECONDS),120) $(or $(SEED),1) $(or $(NETWORK),all) $(if $(FAULT),"$(FAULT)")

bench: $(READY)
	$(VENV)/bin/python -m bench $(BENCH)

lock: $(READY)
	$(VENV)/bin/python -m pip install --quiet pip-tools
	$(VENV)/bin/pip-compile $(LOCK_FLAGS) --extra dev --extra kubernetes --extra mcp --output-file requirements.lock pyproject.toml
	$(VENV)/bin/pip-compile $(LOCK_FLAGS) --output-file deploy/manual/requirements.lock deploy/manual/requirements.in

clean:
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
