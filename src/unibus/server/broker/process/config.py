"""Generates nats-server's configuration, including the part shared with external nats-servers. No I/O.

Every string is quoted and escaped, so no value can inject syntax. The daemon's logins appear only as public nkeys; the
only secret is the route password.
"""

import itertools
import json
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from unibus.model import subjects
from unibus.server.broker.settings.cluster import node_local, operators_subject
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.settings.tls import HANDSHAKE_FIRST_TIMEOUT
from unibus.server.broker.stream.limits import split_store

MEMBER_ACCOUNT = "BUS"
OPERATOR_ACCOUNT = "OPS"
"""The operators' account, which exists only if operators are configured."""
OPERATOR_READ_API = ("$JS.API.INFO", "$JS.API.STREAM.NAMES", "$JS.API.STREAM.LIST", "$JS.API.STREAM.INFO.*")
OPERATOR_WRITE_API = ("$JS.API.STREAM.UPDATE.*", "$JS.API.STREAM.LEADER.STEPDOWN.*")
"""The JetStream API open to operators. These requests go to `auth.operators`, not to JetStream."""
MEMBER_LOGIN = "member"
"""The name under which nats-server knows every member.

The configuration needs a user of this name, because a reload disconnects everybody whose name it does not contain. Its
password is an incomplete bcrypt hash that no password matches: only the auth callout admits members to BUS.
"""
_NO_PASSWORD = "$2a$04$"  # noqa: S105 - matches no password
AUTH_TIMEOUT = 2
"""Seconds to authorize a client. With 3 or more, nats-py mistakes a pending connection for an accepted one."""
MAX_SUBSCRIPTIONS = 5_000
"""Subscriptions beyond which a connection is closed. Enough for 1,000 deliveries plus signals and replies."""
MAX_CLOSED_CLIENTS = 1
"""Closed connections that nats-server remembers, with all their subscriptions: up to 80 MB each. By default 10,000."""
MAX_PENDING = 64 << 20
"""Bytes that may wait for a slow reader before it is disconnected. JetStream's flow control stays at half of that."""
WRITE_DEADLINE = "10s"
"""A client that takes no data for this long is disconnected. With `write_timeout: retry`, a slow client is not."""
TLS_WRITE_DEADLINE = "120s"
"""Replaces `WRITE_DEADLINE` if clients use TLS, because a TLS write that has timed out cannot continue.

One write can hold a delivery's first flow control window and one more frame, which take 100 s at 256 kbit/s.
"""
MAX_BUFFERED_MESSAGES = 2_000
"""Messages that fit in JetStream's write queue, which all users share. The excess is rejected with 429."""
MAX_BUFFERED_BYTES = 64 << 20
"""Bytes that fit in JetStream's write queue."""
MAX_CONTROL_LINE = 16_384
"""Bytes per protocol line. A CONNECT that lists 500 rooms takes 13,990.

Kept low because an unauthenticated client's line takes up to sixteen times its size in memory during the callout.
"""
MAX_SUBJECT_TOKENS = 16
"""Tokens per subscribed subject; ours have at most seven.

Each token costs nats-server half a kilobyte and a line fits 8,000 tokens, so without a limit a few megabytes of input
could exhaust its memory.
"""
UNLIMITED_BYTES = 1 << 60


EXPORTED_SUBJECTS = (subjects.delivery(">", "").removesuffix("."), subjects.events(">"))
"""The subjects that members receive from CORE. Both are stream imports: nothing flows the other way."""
INGEST_SUBJECTS = (subjects.STORED, subjects.control("*", subjects.DELIVER), *subjects.FLOW_CONTROL)
"""The subjects on which members publish to the ingest service."""


def access_settings(keys: BrokerKeys, node: str | None = None, operators: Sequence[str] = ()) -> dict[str, object]:
    """Return the account and authorization settings.

    Members are in the account BUS and JetStream is in CORE. nats-server does not check reply subjects against
    permissions, so a member in JetStream's account could direct nats-server responses at the JetStream API. BUS sees
    only what CORE exports. Operators are in OPS for the same reason, and the daemon proxies their JetStream requests.

    Args:
        keys: The daemon's keys.
        node: The node's name in a cluster; None for a single node.
        operators: The operators' public nkeys.
    """
    exports: list[dict[str, object]] = [
        {"stream": subject, "accounts": [MEMBER_ACCOUNT]} for subject in EXPORTED_SUBJECTS
    ]
    if operators:
        exports.append({"service": operators_subject(node), "accounts": [OPERATOR_ACCOUNT]})
    return {
        # Once three quarters of `MAX_PENDING` are waiting for a slow subscriber, its messages are dropped. By default
        # publishers would stall, or the subscriber would be disconnected. Dropping also protects the ingest service
        # from a flood.
        "no_fast_producer_stall": True,
        "system_account": "SYS",
        "accounts": {
            "SYS": {"users": [{"nkey": keys.system.public}]},
            "AUTH": {"users": [{"nkey": keys.auth.public}]},
            "CORE": {
                "jetstream": "enabled",
                "users": [{"nkey": keys.core.public}],
                "exports": exports,
            },
            MEMBER_ACCOUNT: {
                "users": [{"user": MEMBER_LOGIN, "password": _NO_PASSWORD}, {"nkey": keys.ingest.public}],
                "imports": [{"stream": {"account": "CORE", "subject": subject}} for subject in EXPORTED_SUBJECTS],
                **({"mappings": _node_mappings(node)} if node else {}),
            },
            **({OPERATOR_ACCOUNT: _operator_account(operators, operators_subject(node))} if operators else {}),
        },
        "authorization": {
            "timeout": AUTH_TIMEOUT,
            "auth_callout": {
                "issuer": keys.issuer.public,
                "account": "AUTH",
                "auth_users": [keys.auth.public, keys.core.public, keys.system.public, keys.ingest.public, *operators],
                "xkey": keys.curve_public,
            },
        },
    }


def _node_mappings(node: str) -> dict[str, str]:
    return {subject: node_local(_number_wildcards(subject), node) for subject in INGEST_SUBJECTS}


def _number_wildcards(subject: str) -> str:
    numbers = itertools.count(1)
    return re.sub(r"\*", lambda _: f"${next(numbers)}", subject)


def _operator_account(users: Sequence[str], subject: str) -> dict[str, object]:
    permissions = {"publish": [*OPERATOR_READ_API, *OPERATOR_WRITE_API], "subscribe": ["_INBOX.>"]}
    return {
        "users": [{"nkey": user, "permissions": permissions} for user in users],
        # "share" makes nats-server identify the requester to the daemon.
        "imports": [{"service": {"account": "CORE", "subject": subject}, "to": "$JS.API.>", "share": True}],
    }


def dump_config(settings: Mapping[str, object]) -> str:
    r"""Serialize settings, which may contain paths, for nats-server.

    Its parser reads JSON except for the escapes \u, \b and \f. It has \xHH instead, which can express any byte.
    """

    def path_text(path: Path) -> str:
        return os.fsencode(path).decode("utf-8", "surrogateescape")

    def escape(string: re.Match[str]) -> str:
        data = json.loads(string[0]).encode("utf-8", "surrogateescape")
        text = "".join(chr(byte) if 0x20 <= byte < 0x7F and byte not in b'"\\' else f"\\x{byte:02x}" for byte in data)
        return f'"{text}"'

    return re.sub(r'"(?:[^"\\]|\\.)*"', escape, json.dumps(settings, indent=1, default=path_text))


def render(options: BrokerOptions, keys: BrokerKeys, port: int, max_store: int) -> str:
    """Return the embedded nats-server's configuration. `max_store` is the node's storage limit in bytes."""
    metadata = {}
    if options.records:  # if JetStream reached its own limit, the records would have no leader
        metadata = {"server_metadata": split_store(max_store, options.blob_percent).to_metadata()}
        max_store = UNLIMITED_BYTES
    listeners: dict[str, object] = {}
    if options.cluster is not None:
        # A member can break the route of their account with a malformed signal, so no other account may share it.
        listeners["cluster"] = {
            **options.cluster.settings(),
            "accounts": [MEMBER_ACCOUNT],
            "write_deadline": WRITE_DEADLINE,
        }
    if options.tls is not None:
        listeners["tls"] = {**options.tls.settings(), "handshake_first": HANDSHAKE_FIRST_TIMEOUT}
    return dump_config(
        {
            **listeners,
            **metadata,
            "server_name": options.node,
            "host": options.host,
            "port": port,
            "logtime": False,
            "feature_flags": {"js_ack_fc_v2": False},  # installed clients may read only the short reply subjects
            "max_payload": options.max_payload,
            "max_control_line": MAX_CONTROL_LINE,
            "max_connections": options.connections,
            "max_subscriptions": MAX_SUBSCRIPTIONS,
            "max_subscription_tokens": MAX_SUBJECT_TOKENS,
            "max_closed_clients": MAX_CLOSED_CLIENTS,
            "max_pending": MAX_PENDING,
            "write_deadline": WRITE_DEADLINE if options.tls is None else TLS_WRITE_DEADLINE,
            "write_timeout": "retry",
            "jetstream": {
                "store_dir": options.store_dir,
                "sync_interval": "always",
                "max_file_store": max_store,
                "max_buffered_msgs": MAX_BUFFERED_MESSAGES,
                "max_buffered_size": MAX_BUFFERED_BYTES,
            },
            **access_settings(keys, options.cluster_node, options.operators),
        },
    )
