"""Stands in for a bug in a background task."""

from typing import Any

import pytest


def fail_once(monkeypatch: pytest.MonkeyPatch, owner: object, name: str) -> None:
    """Make the next call of a method or function raise `RuntimeError("injected")`, and speed up restarts."""
    original = getattr(owner, name)
    has_failed = False

    def fail(*arguments: Any, **options: Any) -> Any:
        nonlocal has_failed
        if has_failed:
            return original(*arguments, **options)
        has_failed = True
        raise RuntimeError("injected")

    monkeypatch.setattr(owner, name, fail)
    monkeypatch.setattr("unibus._util.tasks.MIN_RESTART_DELAY", 0.05)
