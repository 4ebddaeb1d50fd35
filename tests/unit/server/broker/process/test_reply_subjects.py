"""The settings that concern the two forms of JetStream's reply subjects."""

import json
import os
from pathlib import Path

from unibus.server.broker.external.config import build_settings
from unibus.server.broker.process.config import render
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions

KEYS = BrokerKeys.generate(os.urandom)


def test_embedded_server_keeps_the_short_form():
    settings = json.loads(render(BrokerOptions(Path("data")), KEYS, 4250, 2**30))
    assert settings["feature_flags"] == {"js_ack_fc_v2": False}


def test_external_server_gets_no_feature_flag():
    """nats-server 2.12 would refuse that setting."""
    assert "feature_flags" not in build_settings(KEYS, 2**20)
