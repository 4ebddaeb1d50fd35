"""Session-wide pytest configuration.

The summary hook is here because the xdist controller loads only the top-level conftest.
"""

import signal

import pytest
from hypothesis import HealthCheck, settings

from tests.system.interop.nodejs import MIN_NODE_VERSION, has_nodejs

# A shell script's background jobs ignore these signals, and processes started by tests would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# By default Hypothesis fails an example that takes 200 ms, which can happen to any of them on a busy machine.
settings.register_profile("untimed", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("untimed")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark everything in tests/system, except the smoke tests, so that `make test` leaves it out."""
    for item in items:
        if item.nodeid.startswith("tests/system/") and not item.get_closest_marker("smoke"):
            item.add_marker(pytest.mark.system)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report tests that were not collected because Node.js is missing."""
    if not has_nodejs():
        version = ".".join(map(str, MIN_NODE_VERSION))
        terminalreporter.section("not run")
        terminalreporter.line(
            f"tests/system/interop/test_javascript.py: needs npm and Node.js {version} or newer on the path"
        )
