"""Subject matching for warn mode, and when a broker counts as private."""

import os
from pathlib import Path

import pytest

from unibus.server.broker.auth.warn_mode import covers
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.options import BrokerOptions, External


@pytest.mark.parametrize(
    ("allowed", "wanted", "covered"),
    [
        ("a.b", "a.b", True),
        ("a.*", "a.b", True),
        ("a.*", "a.*", True),
        ("a.>", "a.b.c", True),
        ("a.>", "a.>", True),
        (">", "a", True),
        ("a.b", "a.*", False),
        ("a.*", "a.>", False),
        ("a.*", "a.b.c", False),
        ("a.>", "a", False),
        ("a.b.c", "a.b", False),
        ("a", "b", False),
    ],
)
def test_what_a_subject_covers(allowed: str, wanted: str, covered: bool) -> None:
    assert covers(allowed, wanted) is covered


def test_somebody_elses_server_is_not_private_whatever_the_mode(tmp_path: Path) -> None:
    external = External("127.0.0.1", 4222, BusKeys.generate(os.urandom))
    assert BrokerOptions(tmp_path).private
    assert not BrokerOptions(tmp_path, external=external).private
