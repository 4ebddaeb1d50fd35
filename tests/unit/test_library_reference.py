"""The library reference matches the code."""

import re

import unibus
from tests.support.paths import ROOT

GUIDE = (ROOT / "docs" / "how-to" / "python.md").read_text()
REFERENCE = (ROOT / "docs" / "reference" / "library.md").read_text()


def test_reference_matches_exports() -> None:
    assert [name for name in unibus.__all__ if not re.search(rf"\b{name}\b", REFERENCE)] == []
    mentioned = set(re.findall(r"\bunibus\.(\w+)", GUIDE + REFERENCE)) - {"bot", "client"}  # loggers
    assert mentioned <= {*unibus.__all__, "formats", "sync", "testing"}


def test_error_table() -> None:
    table = REFERENCE.partition("| exception | cause | action |\n")[2].partition("\n\n")[0]
    *others, verification_errors = [re.findall(r"`(\w+)`", row.split("|")[1]) for row in table.splitlines()[1:]]
    assert [
        name
        for row in others
        for name in row
        if issubclass(getattr(unibus.errors, name), unibus.errors.VerificationError)
    ] == []
    statuses = {name: getattr(unibus.errors, name).status for row in others for name in row}
    assert {name for name, status in statuses.items() if status in {429, 503, 504}} == set(others[0])
    assert [
        name
        for name in verification_errors
        if not issubclass(getattr(unibus.errors, name), unibus.errors.VerificationError)
    ] == []
