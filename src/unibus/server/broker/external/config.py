"""Generates the configuration for an external nats-server. The file is shared, so it must contain no secrets."""

import json

from unibus.server.broker.process import config
from unibus.server.broker.process.binary import MIN_VERSION
from unibus.server.broker.settings.keys import BrokerKeys

_HEADER = f"""\
# nats-server configuration for this unibus bus. It contains public keys only.
#
# Save it next to the server's main configuration file, and add to that file:
#
#   include "unibus.conf"
#   jetstream {{ store_dir: "/var/lib/nats", sync_interval: always, max_file_store: 100GB,
#                max_buffered_msgs: {config.MAX_BUFFERED_MESSAGES}, max_buffered_size: {config.MAX_BUFFERED_BYTES} }}
#
# If the daemon or members connect from other hosts, also add:
#
#   tls {{ cert_file: "…", key_file: "…", handshake_first: "500ms" }}
#
# Then restart the server. It must be standalone, version {".".join(map(str, MIN_VERSION))} or newer.
# With sync_interval: always, acknowledged messages survive a power failure; /healthz reports any other value.
#
# Do not set "accounts", "authorization" or "system_account" anywhere else. To let another application connect,
# give it a user in its own account below, and add that user's name or nkey to "auth_users". The daemon
# authenticates everyone else. Never add users to SYS, AUTH, CORE or BUS: they would bypass access control.
"""


def build_settings(keys: BrokerKeys, max_payload: int) -> dict[str, object]:
    """Return the settings that `render` serializes."""
    return {
        **config.access_settings(keys),
        "max_payload": max_payload,
        "max_control_line": config.MAX_CONTROL_LINE,
        "max_subscriptions": config.MAX_SUBSCRIPTIONS,
        "max_subscription_tokens": config.MAX_SUBJECT_TOKENS,
        "max_closed_clients": config.MAX_CLOSED_CLIENTS,
        "max_pending": config.MAX_PENDING,
        "write_deadline": config.TLS_WRITE_DEADLINE,  # the operator may add TLS
        "write_timeout": "retry",
    }


def render(keys: BrokerKeys, max_payload: int) -> str:
    """Return an include file that admits the daemon with `keys` and delegates all other logins to it."""
    settings = build_settings(keys, max_payload)
    return _HEADER + "".join(f"\n{name}: {json.dumps(value, indent=2)}\n" for name, value in settings.items())
