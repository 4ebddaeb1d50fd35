"""Generates nats-server's configuration, and the part of it that somebody else's server needs. Pure.

The output is JSON, which nats-server accepts: so no value can be mistaken for syntax. The daemon's logins must appear
as public nkeys only. The only secret is the password of a cluster's routes.
"""

import json
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from unibus.model import subjects
from unibus.server.broker.cluster_settings import node_local, operators_subject
from unibus.server.broker.keys import BusKeys
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.tls import HANDSHAKE_FIRST

MEMBERS = "BUS"
"""The account that members are let into."""
OPERATORS = "OPS"
"""The account of operators, which is there if there are any."""
LOOK = ("$JS.API.INFO", "$JS.API.STREAM.NAMES", "$JS.API.STREAM.LIST", "$JS.API.STREAM.INFO.*")
CHANGE = ("$JS.API.STREAM.UPDATE.*", "$JS.API.STREAM.LEADER.STEPDOWN.*")
"""The JetStream API that operators' tools may use; their requests reach `server.broker.auth.operators`, and not JetStream."""
LOGIN = "member"
"""The name under which nats-server knows every member.

The configuration needs a user of this name, because a reload disconnects everybody whose name it does not contain. Its
password is an incomplete bcrypt hash that no password matches: only the auth callout admits members to BUS.
"""
_NO_PASSWORD = "$2a$04$"  # noqa: S105 - it is none
AUTH_TIMEOUT = 2
"""Seconds in which a client must be authorized. With 3 or more, nats-py takes a pending connection for a good one."""
UPGRADE_WITHIN = "2s"
"""For a WebSocket's request, and as long for its TLS handshake. Without it a stranger could hold as many connections as
there are open files, because they are counted as connections only after that."""
MAX_SUBSCRIPTIONS = 5_000
"""For one connection, which is closed if it wants more: 1,000 deliveries, signals, replies, and some to spare."""
MAX_CLOSED = 1
"""Closed connections that nats-server remembers, with all their subscriptions: up to 80 MB each. By default 10,000."""
MAX_PENDING = 64 << 20
"""Bytes that may wait for a slow reader before it is disconnected. JetStream's flow control stays at half of that."""
WRITE_DEADLINE = "10s"
"""For one write to a client that reads nothing; then it is disconnected."""
MAX_WAITING, MAX_WAITING_BYTES = 2_000, 64 << 20
"""Messages and bytes that may wait to be stored; more are refused with 429. Everybody waits in this queue."""
MAX_CONTROL_LINE = 16_384
"""Bytes of one protocol line. The CONNECT line names the rooms that a connection uses: 500 take 13,990. Not more,
because a stranger's line takes up to sixteen times as much memory while the daemon is asked about it."""
MAX_PARTS = 16
"""Tokens of a subscribed subject; ours have seven at most. Each takes nats-server half a kilobyte, and a line has room
for 8,000: a few megabytes of such lines could exhaust a machine's memory."""


SHARED = (subjects.delivery(">", "").removesuffix("."), subjects.events(">"))
"""The subjects that members receive from CORE. Both are stream imports: nothing flows the other way."""
INGESTED = (subjects.STORED, subjects.control("*", subjects.DELIVER), subjects.FLOW_CONTROL)
"""The subjects on which members publish to the ingest service."""


def access(keys: BusKeys, node: str | None = None, operators: Sequence[str] = ()) -> dict[str, object]:
    """The accounts, and who may connect, for the server called `node` in a cluster, or None for a single one.

    Members are in the account BUS, and JetStream is in CORE. nats-server does not check reply subjects against
    permissions, so a member in JetStream's account could use the server's own answers to command JetStream. BUS reaches
    only what CORE exports. `operators` (public nkeys) are in OPS, for the same reason; what their tools ask of
    JetStream reaches the daemon.
    """
    exports: list[dict[str, object]] = [{"stream": subject, "accounts": [MEMBERS]} for subject in SHARED]
    if operators:
        exports.append({"service": operators_subject(node), "accounts": [OPERATORS]})
    return {
        # A slow subscriber misses messages from three quarters of `MAX_PENDING` on, instead of stalling publishers
        # or being disconnected. That also protects the ingest service's connections from a flood.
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
            MEMBERS: {
                "users": [{"user": LOGIN, "password": _NO_PASSWORD}, {"nkey": keys.ingest.public}],
                "imports": [{"stream": {"account": "CORE", "subject": subject}} for subject in SHARED],
                **({"mappings": _node_mappings(node)} if node else {}),
            },
            **({OPERATORS: _operators(operators, operators_subject(node))} if operators else {}),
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
    return {subject: node_local(subject.replace("*", "$1", 1).replace("*", "$2"), node) for subject in INGESTED}


def _operators(users: Sequence[str], subject: str) -> dict[str, object]:
    allowed = {"publish": [*LOOK, *CHANGE], "subscribe": ["_INBOX.>"]}
    return {
        "users": [{"nkey": user, "permissions": allowed} for user in users],
        # Shared, so that the daemon is told who asks.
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


def render(options: BrokerOptions, keys: BusKeys, port: int, ws_port: int, max_store: int) -> str:
    """The configuration of our own server. `max_store` is how many bytes it may store."""
    listeners: dict[str, object] = {}
    if options.cluster is not None:
        # A member can break the route of their account with a malformed signal, so no other account may share it.
        listeners["cluster"] = {**options.cluster.settings(), "accounts": [MEMBERS]}
    if options.tls is not None:
        listeners["tls"] = {**options.tls.settings(), "handshake_first": HANDSHAKE_FIRST}
    if options.ws_host is not None:
        guard = {"no_tls": True} if options.tls is None else {"tls": options.tls.settings()}
        place = {"host": options.ws_host, "port": ws_port}
        listeners["websocket"] = {**place, "handshake_timeout": UPGRADE_WITHIN, **guard}
    return dump_config(
        {
            **listeners,
            "server_name": options.node,
            "host": options.host,
            "port": port,
            "logtime": False,
            "max_payload": options.max_payload,
            "max_control_line": MAX_CONTROL_LINE,
            "max_connections": options.connections,
            "max_subscriptions": MAX_SUBSCRIPTIONS,
            "max_subscription_tokens": MAX_PARTS,
            "max_closed_clients": MAX_CLOSED,
            "max_pending": MAX_PENDING,
            "write_deadline": WRITE_DEADLINE,
            "jetstream": {
                "store_dir": options.store_dir,
                "sync_interval": "always",
                "max_file_store": max_store,
                "max_buffered_msgs": MAX_WAITING,
                "max_buffered_size": MAX_WAITING_BYTES,
            },
            **access(keys, options.cluster_node, options.operators),
        },
    )
