"""The code map in the architecture overview agrees with the source tree."""

from pathlib import Path

from tests.support.paths import ROOT

SOURCE = ROOT / "src" / "unibus"
INDENT_WIDTH = 2


def read_code_map() -> set[Path]:
    """Return the packages and modules that the map names."""
    page = (ROOT / "docs/explanation/architecture.md").read_text("utf-8")
    section = page.partition("## Code map\n")[2]
    tree = section.partition("```text\n")[2].partition("```")[0]
    paths = set()
    names: list[str] = []
    for line in tree.splitlines():
        depth = (len(line) - len(line.lstrip())) // INDENT_WIDTH
        names = [*names[:depth], line.split()[0]]
        paths.add(ROOT.joinpath(*names))
    return paths


def test_every_package_is_on_the_map() -> None:
    packages = {path.parent for path in SOURCE.rglob("__init__.py")}
    assert packages - read_code_map() == set()


def test_everything_on_the_map_exists() -> None:
    modules = set(SOURCE.rglob("*.py"))
    packages = {path.parent for path in modules if path.name == "__init__.py"}
    assert read_code_map() - packages - modules == set()
