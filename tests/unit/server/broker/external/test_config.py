"""The configuration generated for an external server."""

import json
import os

from unibus.crypto.nkeys import SigningKey, encode_seed
from unibus.server.broker.external.config import render
from unibus.server.broker.settings.keys import BrokerKeys


def test_config_contains_no_secrets() -> None:
    keys = BrokerKeys.generate(os.urandom)
    text = render(keys, 1 << 20)
    signing_keys: list[SigningKey] = [keys.issuer, keys.auth, keys.core, keys.system, keys.ingest]
    for secret in (*(encode_seed(key.kind, key.seed) for key in signing_keys), encode_seed("X", bytes(keys.curve))):
        assert secret not in text
        assert secret not in json.dumps(repr(keys))
    for public in (*(key.public for key in signing_keys), keys.curve_public):
        assert public in text
