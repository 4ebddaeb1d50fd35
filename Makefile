# Start with `make demo`, `make run` or `make test`. The other targets are for development.
# You need make and Python 3.15. PYTHON selects the interpreter. Everything else comes from requirements.lock into .venv.

VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
RUNTIME := $(VENV)/.runtime
TEST_TOOLS := $(VENV)/.test-tools
SITE := build/site
PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps
PACKAGES := tests/debian-packages.txt
HOST_PACKAGES := tests/debian-packages-hosts.txt
# Containers often disable the bytecode cache, which would make every daemon that a test starts recompile unibus.
export PYTHONDONTWRITEBYTECODE :=
# These suites connect only to their own servers. Loading the system's certificates would slow every program they start.
PYTEST_IN_CI = SSL_CERT_FILE=/dev/null $(BIN)/python -m pytest --dist worksteal

.DEFAULT_GOAL := help
.PHONY: help install demo run check docs site bench lock dist release freeze clean
.PHONY: test test-integration test-system test-slow test-deploy test-desktop test-container test-compat test-wheel chaos

help: ## show this list
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 16

# An environment is rebuilt if its Python has been replaced or is too old, but only once a suitable Python is there.
CHECK_VENV := import importlib.util, sys; sys.exit(sys.version_info < (3, 15) or not importlib.util.find_spec("unibus"))
BROKEN := $(shell [ ! -e $(RUNTIME) ] || $(BIN)/python -I -c '$(CHECK_VENV)' 2>/dev/null || echo remove-broken-venv)
.PHONY: remove-broken-venv
remove-broken-venv:
	@deploy/find-python >/dev/null
	rm -rf $(VENV)

CHECK_PLATFORM := import sys; sys.exit(0 if sys.platform != "win32" and sys.maxsize > 2**32 else "this needs 64-bit Linux or macOS: for a client, see docs/install.md")
# An existing environment keeps its Python. Creating it again with another Python would mix the two.
$(RUNTIME): requirements.lock pyproject.toml $(BROKEN)
	@[ -e $@ ] || { python=$$(deploy/find-python) && "$$python" -c '$(CHECK_PLATFORM)' && "$$python" -m venv $(VENV); }
	PYTHONPATH=src $(BIN)/python -m unibus.deploy.pins >$(VENV)/runtime.txt
	$(PIP) --require-hashes -r $(VENV)/runtime.txt
	$(PIP) --editable .
	@touch $@

# What `make test` uses, in addition. Without the bytecode, every test worker would compile unibus for itself.
$(TEST_TOOLS): requirements.lock pyproject.toml $(BROKEN)
	@$(MAKE) --no-print-directory $(RUNTIME)
	$(BIN)/python -m unibus.deploy.pins mcp test >$(VENV)/test-tools.txt
	$(PIP) --no-compile --require-hashes -r $(VENV)/test-tools.txt
	$(BIN)/python -m compileall -q -j 0 src
	@touch $@

# All other development tools.
$(STAMP): requirements.lock pyproject.toml $(BROKEN)
	@$(MAKE) --no-print-directory $(TEST_TOOLS)
	$(PIP) --no-compile --require-hashes -r requirements.lock
	@touch $@

install: $(RUNTIME) ## install the programs into .venv, without the development tools

demo: $(RUNTIME) ## open the web interface on temporary sample data
	@exec $(BIN)/unibus ui --demo

run: $(RUNTIME) ## run a node, unibus-membershipd, in the foreground with default settings
	@exec $(BIN)/unibus-membershipd

test: $(TEST_TOOLS) ## unit tests, a story for each feature, and attacks; needs only Python and make
	tests/run-in-memory 3 env $(PYTEST_IN_CI) -n 3

test-integration: $(STAMP) ## all the integration tests that need no root
	tests/run-in-memory 8 env $(PYTEST_IN_CI) -n 4 -m "not root and not long" tests/integration tests/attacks tests/project/test_docs.py tests/project/test_harness.py

test-system: $(STAMP) ## the other integration tests, clusters, other clients and system tools; needs root, Debian packages and micromamba
	@tests/install-packages $(PACKAGES)
	@tests/install-clients
	tests/run-in-memory 8 env $(PYTEST_IN_CI) -n 4 -m "system and not long"

test-slow: $(STAMP) ## elections, timeouts, faults under load, large data and the real coding agents; needs root and 4 GiB of disk
	@tests/install-packages $(PACKAGES)
	@tests/install-packages tests/system/ui/debian-packages-webkit.txt
	@tests/install-packages tests/system/agents/debian-packages.txt
	@tests/install-clients
	@tests/system/agents/install
	$(BIN)/python -m pytest -n 4 --dist worksteal -m "slow and not faults and not large"
	$(BIN)/python -m pytest -m "faults or large"

test-deploy: $(STAMP) ## install on real systemd hosts in namespaces; needs root and micromamba; over an hour
	@tests/install-packages $(HOST_PACKAGES)
	@tests/install-clients
	$(BIN)/python -m pytest -n 2 --dist loadfile -m deploy

test-desktop: $(STAMP) ## the client under Wine, a node on a simulated macOS, and arm64 under qemu; needs root and micromamba
	@tests/install-packages $(HOST_PACKAGES)
	@tests/install-packages tests/system/platforms/debian-packages-desktop.txt
	$(BIN)/python -m pip install --quiet uv
	$(BIN)/python -m pytest -m desktop tests/system/platforms

test-container: $(STAMP) ## build the image, and run it with and without Docker; needs root and micromamba; several minutes
	@tests/install-packages tests/system/platforms/debian-packages-container.txt
	@tests/install-clients
	[ -d build/container-tools ] || micromamba create -qy -p $(CURDIR)/build/container-tools --override-channels -c conda-forge caddy docker-compose traefik
	$(BIN)/python -m pytest -m container tests/system/platforms/test_container.py
	tests/system/platforms/with-docker $(BIN)/python -m pytest -m container tests/system/platforms/test_docker.py tests/system/platforms/test_image.py

test-compat: $(STAMP) ## open every release's data, upgrade from the previous release, and go back; needs root, micromamba and a full git clone
	@tests/install-packages $(HOST_PACKAGES)
	$(BIN)/python -m pytest -n 2 --dist loadfile -m release tests/frozen tests/system/compat tests/system/deploy

test-wheel: dist ## run the built wheel, and the tutorials with it, outside the checkout; needs Caddy
	$(BIN)/python -m pytest --quiet -m release tests/system/release/test_dist.py
	@tests/system/release/run

chaos: $(STAMP) ## inject network, process and disk faults into a cluster; needs root; 30 minutes
	@tests/system/chaos/run -k "not test_sequences"
	@JOBS=2 tests/system/chaos/run -k test_sequences

check: TSC := npx --yes --package typescript@7.1.2 tsc
check: $(STAMP) ## lint, format, types and layers; the web interface's lint and types need npm
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	cd src/unibus/apps/ui && npx --yes @biomejs/biome@2.6.13 ci --error-on-warnings
	$(TSC) --project tests/ui-types/tsconfig.json
	$(TSC) --project tests/ui-types/tsconfig.worker.json

docs: $(STAMP) ## regenerate the references and the snapshot of the public API
	$(BIN)/python -m scripts.cli_reference
	$(BIN)/python -m scripts.public_api

$(SITE)/venv/.installed: docs/site/requirements.lock
	python=$$(deploy/find-python) && "$$python" -m venv --clear $(@D)
	$(@D)/bin/python -m pip install --quiet --disable-pip-version-check --no-deps --no-compile --require-hashes -r $<
	@touch $@

site: $(SITE)/venv/.installed ## build the documentation site in build/site/html; a broken link is an error
	$(SITE)/venv/bin/python -m scripts.build_site $(SITE)
	$(SITE)/venv/bin/zensical build --clean --strict --config-file $(SITE)/zensical.toml
	@echo "To read and search it, run: python3 -m http.server --bind 127.0.0.1 --directory $(SITE)/html"

bench: $(STAMP) ## run all benchmarks, and update docs/capacity.md
	@$(BIN)/python -m bench --json docs/plots/results.json
	@$(BIN)/python -m bench.report docs/plots/results.json docs/capacity.md

lock: $(STAMP) ## regenerate the lock files from pyproject.toml; ARGS=--upgrade takes the newest allowed versions
	$(BIN)/python -m pip install --quiet uv
	$(BIN)/uv pip compile --quiet $(ARGS) --generate-hashes --no-header --all-extras --output-file requirements.lock pyproject.toml
	$(BIN)/uv pip compile --quiet $(ARGS) --generate-hashes --no-header --group site --output-file docs/site/requirements.lock

dist: $(STAMP) ## build the source archive and the wheel of the last commit into dist/
	@PYTHON="$(CURDIR)/$(BIN)/python" scripts/dist

release: ## everything that gates a release: CI, the upgrade from the previous release, and the built wheel
	@scripts/release

freeze: $(STAMP) ## after a change of a stored format, write this version's data to tests/frozen
	$(BIN)/python -m tests.frozen.archives

clean: ## remove the environment and the caches, never the data
	rm -rf $(VENV) build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis
