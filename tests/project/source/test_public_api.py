"""The public modules, their snapshot and their reference."""

import ast
import re
from pathlib import Path

import griffe
import pytest
from scripts import public_api

import unibus


def test_snapshot_is_current() -> None:
    snapshot = public_api.SNAPSHOT.read_text("utf-8")
    assert snapshot == public_api.render_snapshot(), "the public API has changed: if you meant that, run `make docs`"


def test_reference_is_current() -> None:
    assert public_api.REFERENCE.read_text("utf-8") == public_api.render_reference(), "run `make docs`"


def test_every_class_in_a_public_signature_is_exported() -> None:
    assert [path for path, item in public_api.unexported_types().items() if isinstance(item, griffe.Class)] == []


def test_all_lists_every_lazy_export():
    tree = ast.parse(Path(unibus.__file__).read_text("utf-8"))
    lazy = [item.name for node in tree.body if isinstance(node, ast.ImportFrom) and node.is_lazy for item in node.names]
    assert unibus.__all__ == sorted(lazy)
    assert all(getattr(unibus, name) for name in lazy)


def test_unknown_name_is_an_error() -> None:
    with pytest.raises(AttributeError, match="no attribute 'Mesage'"):
        _ = unibus.Mesage  # type: ignore[attr-defined]  # mypy reports this comment if it accepts the name


@pytest.mark.parametrize("page", ["start/bot.md", "how-to/python.md", "reference/library-behaviour.md"])
def test_guides_use_only_public_names(page: str) -> None:
    used = set(re.findall(r"(?<![\w/.])unibus\.(\w+)", (public_api.ROOT / "docs" / page).read_text("utf-8")))
    assert used - {"bot", "client"} <= {*dir(unibus), "logging", "testing"}  # the first two are loggers
