"""Builds one bundle for all deployment tests, because a build takes a minute."""

import shutil
from pathlib import Path

import pytest

from tests.system.deploy.checkout import BUNDLE, build_bundle, create_origin, git


@pytest.fixture(scope="session")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory that contains the `origin` repository and its `bundle`."""
    home = tmp_path_factory.mktemp("source")
    create_origin(home / "origin")
    git(home, "clone", "--quiet", home / "origin", home / "clone")
    build_bundle(home / "clone")
    shutil.move(home / "clone" / BUNDLE, home / "bundle")
    return home
