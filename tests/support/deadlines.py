"""Lengthens the node's shortest deadlines, which an overloaded test machine misses although nothing is wrong.

This reaches nodes in the test's process and forked daemons, but not programs in a new interpreter. Leases and the
confirmation of a revocation keep their real values, because the cluster's guarantees depend on them.
"""

from unibus.server.broker import room_meter, system_connections
from unibus.server.broker.auth import callout, login_queue
from unibus.server.broker.external import preflight
from unibus.server.broker.ingest import service as ingest
from unibus.server.broker.process import config
from unibus.server.services.records import membership
from unibus.server.store.kv import bucket, engine, writer

FACTORS = {"real": 1, "long": 4}
"""By the argument of `pytest.mark.deadlines`. One factor for all deadlines keeps them in their order.

A request that an election has lost is retried only at its deadline, so a larger factor would stall the tests.
"""
_CONSTANTS = (
    # A write to the KV store.
    (bucket, "REQUEST_TIMEOUT"),
    (bucket, "_GATE_TIMEOUT"),
    (writer, "REQUEST_TIMEOUT"),
    (engine, "_STATUS_TIMEOUT"),
    # A login to NATS.
    (config, "AUTH_TIMEOUT"),
    (preflight, "AUTH_TIMEOUT"),
    (callout, "_DECISION_TIMEOUT"),
    (login_queue, "MAX_WAIT"),
    # A request from the daemon to its nats-server.
    (system_connections, "SYSTEM_TIMEOUT"),
    # The notice that a frame is still pending, which a plain NATS request would take for its reply.
    (ingest, "NOTICE_INTERVAL"),
    # The deletion of frames before the response to its record.
    (membership, "MAX_DELETION_WAIT"),
    # The reading of the block files, before a room's size is reported as unknown.
    (room_meter, "PATIENCE"),
)
_REAL_SECONDS = {(module, name): getattr(module, name) for module, name in _CONSTANTS}
current = "real"


def select(kind: str) -> None:
    """Use the "real" or the "long" deadlines from now on."""
    global current  # noqa: PLW0603 - the constants are global too
    current = kind
    for (module, name), seconds in _REAL_SECONDS.items():
        setattr(module, name, seconds * FACTORS[kind])
