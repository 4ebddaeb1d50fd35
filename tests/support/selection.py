"""A pytest plugin that chooses the tests to run when the command line has no `-m`.

pytest                      the quick suite, as in `make test`
pytest FOLDER, -k WORD      every match that CI runs
pytest FILE, FILE::TEST     those tests, whatever their marks
"""

from pathlib import Path

import pytest

LONG_MARKS = ("slow", "large", "deploy", "chaos", "faults", "desktop", "container", "release", "agents")
QUICK = "not system and not extended and not long"
_TESTS = Path(__file__).parents[1]
_SYSTEM = _TESTS / "system"


def pytest_configure(config: pytest.Config) -> None:
    if config.option.markexpr:
        return
    paths = [config.invocation_params.dir / argument.partition("::")[0] for argument in config.args]
    if all(_TESTS.is_relative_to(path.resolve()) for path in paths) and not config.option.keyword:
        config.option.markexpr = QUICK
    elif any(path.is_dir() for path in paths):
        config.option.markexpr = "not long"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep the quick suite from importing system tests, which are slow to import and need more packages."""
    if config.option.markexpr != QUICK or not collection_path.is_relative_to(_SYSTEM):
        return None
    files = collection_path.rglob("test_*.py") if collection_path.is_dir() else [collection_path]
    return None if any(b"mark.smoke" in file.read_bytes() for file in files) else True


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Add the marks that follow from a test's folder and from its other marks."""
    for item in items:
        marks = {mark.name for mark in item.iter_markers()}
        if item.nodeid.startswith("tests/system/") and "smoke" not in marks:
            item.add_marker(pytest.mark.system)
        if marks.intersection(LONG_MARKS):
            item.add_marker(pytest.mark.long)
