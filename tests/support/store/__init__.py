"""Conformance suites and helpers for the storage engines."""

import pytest

# The suites are not test modules, so pytest would not rewrite their assertions by default.
for suite in ("conformance", "racing_conformance", "blob_conformance", "blob_parts_conformance"):
    pytest.register_assert_rewrite(f"{__name__}.{suite}")
