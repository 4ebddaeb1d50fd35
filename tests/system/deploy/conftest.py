"""Installs one operator's checkout for all deployment tests, because that takes a minute."""

from pathlib import Path

import pytest

from tests.system.deploy.checkout import prepare_home


@pytest.fixture(scope="session")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = tmp_path_factory.mktemp("source")
    prepare_home(home)
    return home
