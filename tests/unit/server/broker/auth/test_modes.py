"""When a broker counts as private."""

import os
from pathlib import Path

from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions, ExternalOptions


def test_external_server_is_not_private(tmp_path: Path) -> None:
    external = ExternalOptions("127.0.0.1", 4222, BrokerKeys.generate(os.urandom))
    assert BrokerOptions(tmp_path).private
    assert not BrokerOptions(tmp_path, external=external).private
