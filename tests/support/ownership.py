"""A pytest plugin that ends what a test leaves behind, so that one failure does not cause another, or a hang.

A `unibus` command belongs to the test that started it. Every other process belongs to the test's module, because a test
may restart a node that its module shares.
"""

import gc
import os
import signal
import sys
import warnings
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

_owners: list[ExitStack] = []  # the running module, and then its running test


def end_with_owner(end: Callable[[], object]) -> None:
    """Call `end` after the running test. In the set-up of a module's fixture, call it after the module instead."""
    if _owners:  # scripts and benchmarks use the helpers without pytest
        _owners[-1].callback(end)


@pytest.fixture(scope="module", autouse=True)
def module_owner() -> Iterator[None]:
    with _open_owner() as owner:
        owner.callback(_kill_descendants)
        yield


@pytest.fixture(autouse=True)
def function_owner() -> Iterator[None]:
    with _open_owner():
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Collect a failed test's garbage. The warnings about its unclosed pipes and sockets would fail a later test."""
    failures_before = item.session.testsfailed
    result = yield
    if item.session.testsfailed > failures_before:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", ResourceWarning)
            for name in ("last_exc", "last_value", "last_traceback"):  # pytest keeps these for a debugger
                setattr(sys, name, None)
            gc.collect()
    return result


def pytest_unconfigure() -> None:
    """End the processes of an interrupted run. At its exit, Python would wait for the forked ones for ever."""
    _kill_descendants()


@contextmanager
def _open_owner() -> Iterator[ExitStack]:
    with ExitStack() as owner:
        _owners.append(owner)
        owner.callback(_owners.pop)
        yield owner


def _kill_descendants() -> None:
    """Kill every descendant except multiprocessing's fork server and resource tracker, which serve the whole run."""
    children = _list_children(os.getpid())
    descendants = list(children)
    for pid in descendants:
        descendants += _list_children(pid)
    for pid in descendants:
        with suppress(FileNotFoundError, ProcessLookupError):
            is_helper = pid in children and b"from multiprocessing." in Path(f"/proc/{pid}/cmdline").read_bytes()
            if not is_helper:
                os.kill(pid, signal.SIGKILL)


def _list_children(pid: int) -> list[int]:
    children: list[int] = []
    with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                children += map(int, (thread / "children").read_text().split())
    return children
