"""Subject matching for warn mode, and when a broker counts as private."""

import os
from pathlib import Path

import pytest

from unibus.server.broker.auth.warn_mode import covers
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions, ExternalOptions


@pytest.mark.parametrize(
    ("allowed", "subject", "covered"),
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
def test_subject_coverage(allowed: str, subject: str, covered: bool) -> None:
    assert covers(allowed, subject) is covered


def test_external_server_is_not_private(tmp_path: Path) -> None:
    external = ExternalOptions("127.0.0.1", 4222, BrokerKeys.generate(os.urandom))
    assert BrokerOptions(tmp_path).private
    assert not BrokerOptions(tmp_path, external=external).private
