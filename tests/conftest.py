"""What concerns a run of the tests as a whole: signals, and which tests this machine could not even begin.

That is said here because only this file is read by the process that writes the summary when others run the tests.
"""

import signal

import pytest
from hypothesis import HealthCheck, settings

from tests.system.interop.machine import NEEDED, node_is_here

# A shell's script that runs the tests in its background has them ignore these, and so would all that they start.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# Speed is no pass or fail: by default an example fails that takes 200 ms, as any may on a busy machine.
settings.register_profile("untimed", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("untimed")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark everything in tests/system, except the smoke tests, so that `make test` leaves it out."""
    for item in items:
        if item.nodeid.startswith("tests/system/") and not item.get_closest_marker("smoke"):
            item.add_marker(pytest.mark.system)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say what was left out."""
    if not node_is_here():
        wanted = ".".join(map(str, NEEDED))
        terminalreporter.section("not run")
        terminalreporter.line(
            f"tests/system/interop/test_javascript.py: needs npm and Node.js {wanted} or newer on the path"
        )
