"""nats-server keeps writing to a slow reader. `tests/system/network/test_slow_line.py` shows that at the real speed."""

import json
import os
from dataclasses import replace
from pathlib import Path

from unibus.server.broker.external.config import build_settings
from unibus.server.broker.process.config import render
from unibus.server.broker.settings.cluster import BrokerClusterOptions
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.settings.tls import BrokerTls

KEYS = BrokerKeys.generate(os.urandom)


def test_only_clients_with_tls_get_the_long_deadline() -> None:
    options = BrokerOptions(Path("data"), cluster=BrokerClusterOptions("bus", "127.0.0.1", 6250, (), "secret"))
    with_tls = replace(options, tls=BrokerTls(Path("node.pem"), None, None, ()))
    plain, tls = (json.loads(render(each, KEYS, 4250, 2**30)) for each in (options, with_tls))
    assert (plain["write_deadline"], plain["write_timeout"]) == ("10s", "retry")
    assert (tls["write_deadline"], tls["cluster"]["write_deadline"]) == ("120s", "10s")


def test_external_server_gets_the_settings() -> None:
    settings = build_settings(KEYS, 2**20)
    assert (settings["write_deadline"], settings["write_timeout"]) == ("120s", "retry")
