"""How many examples Hypothesis tries."""

import os


def count_examples(in_ci: int) -> int:
    """Return `in_ci` if the variable `CI` is set, and otherwise a fifth, which keeps `make test` quick."""
    return in_ci if "CI" in os.environ else in_ci // 5
