"""A pytest plugin that assigns each test to a suite, and chooses the tests when the command line has no `-m`.

pytest                      the quick suite, as in `make test`
pytest FOLDER, -k WORD      every match that CI runs
pytest FILE, FILE::TEST     those tests, whatever their marks
"""

from pathlib import Path
from zlib import crc32

import pytest

_TESTS = Path(__file__).parents[1]
QUICK_FOLDERS = [_TESTS / name for name in ("unit", "vectors", "frozen", "stories", "attacks", "project/source")]
FOLDER_MARKS = {_TESTS / "system/chaos": pytest.mark.long, _TESTS / "system/agents": pytest.mark.slow}
LONG_MARKS = {"slow", "large", "deploy", "faults", "desktop", "container", "release"}
QUICK = "not system and not long"


def pytest_configure(config: pytest.Config) -> None:
    if config.option.markexpr:
        return
    paths = [config.invocation_params.dir / argument.partition("::")[0] for argument in config.args]
    if all(_TESTS.is_relative_to(path.resolve()) for path in paths) and not config.option.keyword:
        config.option.markexpr = QUICK
    elif any(path.is_dir() for path in paths):
        config.option.markexpr = "not long"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep the quick suite from importing the other folders, which is slow and needs more packages."""
    if config.option.markexpr != QUICK:
        return None
    contains_quick_folder = any(folder.is_relative_to(collection_path) for folder in QUICK_FOLDERS)
    if contains_quick_folder or _is_in_quick_folder(collection_path):
        return None
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Add the marks that follow from a test's folder and from its other marks, and mix the modules of a parallel run.

    Otherwise all workers would first wait for clusters, and then all run browsers.
    """
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: crc32(item.nodeid.partition("::")[0].encode()))
    for item in items:
        if not _is_in_quick_folder(item.path):
            item.add_marker(pytest.mark.system)
        if item.path.parent in FOLDER_MARKS:
            item.add_marker(FOLDER_MARKS[item.path.parent])
        if any(mark.name in LONG_MARKS for mark in item.iter_markers()):
            item.add_marker(pytest.mark.long)


def _is_in_quick_folder(path: Path) -> bool:
    return any(path.is_relative_to(folder) for folder in QUICK_FOLDERS)
