"""Session-wide pytest configuration.

The summary hook is here because the xdist controller loads only the top-level conftest.
"""

import gc
import signal
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

from tests.support import deadlines
from tests.support.hypothesis_examples import count_examples
from tests.system.interop.nodejs import MIN_NODE_VERSION, has_nodejs

pytest_plugins = ["pytester", "tests.support.ownership", "tests.support.selection"]

# A shell script's background jobs ignore these signals, and processes started by tests would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# By default Hypothesis fails an example that takes 200 ms, which can happen to any of them on a busy machine.
settings.register_profile(
    "untimed", max_examples=count_examples(100), deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("untimed")


@pytest.fixture(scope="session", autouse=True)
def isolate_profiles(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep tests away from the developer's own profiles and bus."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config")))
        patch.setenv("XDG_DATA_HOME", str(tmp_path_factory.mktemp("share")))
        patch.delenv("DBUS_SESSION_BUS_ADDRESS", raising=False)  # or tests would notify the real desktop
        for name in ("PROFILE", "URL", "IDENTITY", "STATE", "CA", "CLIENT_CERT", "BUS"):
            patch.delenv(f"UNIBUS_{name}", raising=False)
        yield


def pytest_collection() -> None:
    """Pause the garbage collector until `pytest_collection_finish`. It would only scan what stays alive."""
    _register_hypothesis_random()
    gc.disable()


@seed(0)
@given(st.none())
def _register_hypothesis_random(_: None) -> None:
    """Make Hypothesis register its random number generator, which must happen before `gc.freeze`.

    Hypothesis registers the generator in the first test with a fixed seed, which every test has in CI. It warns if
    `gc.get_referrers` finds no owner. The owner is a thread-local dict, which `gc.freeze` hides from Python 3.14 on.
    """


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Choose the node's deadlines before any fixture starts a node. Tests of clusters and faults need the real ones."""
    is_long_suite = any(item.get_closest_marker(name) for name in ("slow", "faults", "large"))
    if mark := item.get_closest_marker("deadlines"):
        deadlines.select(*mark.args)
    elif is_long_suite or item.nodeid.startswith(("tests/system/", "tests/unit/", "tests/project/")):
        deadlines.select("real")
    else:
        deadlines.select("long")


def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> object:
    """Run a test that changes its module's bus as if it were the last test, so that the next one gets new fixtures."""
    if nextitem is not None and item.get_closest_marker("changes_bus"):
        return item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
    return None


def pytest_collection_finish() -> None:
    """Spare the garbage collector the whole suite. Scanning it stalls an in-process broker past its login timeout."""
    gc.collect()
    gc.freeze()
    gc.enable()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report tests that were not collected because Node.js is missing."""
    if not has_nodejs():
        version = ".".join(map(str, MIN_NODE_VERSION))
        terminalreporter.section("not run")
        terminalreporter.line(
            f"tests/system/interop/test_{{javascript,fuzzing}}.py: need npm and Node.js {version} or newer on the path"
        )
