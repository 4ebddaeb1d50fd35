"""Re-exports that are imported on first use."""

from collections.abc import Callable
from importlib import import_module


def lazy_exports(module: str, exports: dict[str, str]) -> tuple[list[str], Callable[[str], object]]:
    """Return `__all__` and `__getattr__` for `module`. `exports` maps modules to their names, separated by spaces."""
    sources = {name: source for source, names in exports.items() for name in names.split()}

    def get(name: str) -> object:
        if name not in sources:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        return (
            import_module(f"{module}.{name}")
            if sources[name] == module
            else getattr(import_module(sources[name]), name)
        )

    return sorted(sources), get
