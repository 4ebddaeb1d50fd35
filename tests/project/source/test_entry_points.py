"""The paths that other releases, installed units, hooks and containers use in this release. None of them may move."""

import pkgutil
from pathlib import Path

import pytest

from tests.support.paths import ROOT

RUN_AS_PROGRAMS = (
    "unibus.cli.__main__",  # an agent's hook
    "unibus.deploy.node_installer",  # a cluster's rollout
    "unibus.deploy.pins",  # the Dockerfile
    "unibus.deploy.release",  # the installation scripts
    "unibus.serve.probe",  # a container's health check
    "unibus.serve.start",  # a container's default command, which NAS forms save
    "unibus.server.daemon.__main__",  # the check of a newly built release
)
IMPORTED = (
    "unibus.cli.start:command",  # installed scripts, menu entries and the parts of a whole server
    "unibus.cli.start:daemon",
    "unibus._errors:StartupError",  # a cluster's installer checks the new release's nats-server with these three
    "unibus.server.broker.process.binary:check_version",
    "unibus.server.broker.process.binary:find",
)
READ = (
    "unibus/_util/version.py",  # names the release of a wheel
)


@pytest.mark.parametrize("module", RUN_AS_PROGRAMS)
def test_module_is_a_program(module: str) -> None:
    path = Path(ROOT, "src", *module.split(".")).with_suffix(".py")
    source = path.read_text("utf-8")
    assert path.stem == "__main__" or 'if __name__ == "__main__":' in source


@pytest.mark.parametrize("name", IMPORTED)
def test_name_can_be_imported(name: str) -> None:
    assert callable(pkgutil.resolve_name(name))


@pytest.mark.parametrize("path", READ)
def test_file_exists(path: str) -> None:
    assert (ROOT / "src" / path).is_file()
