"""While a write to a closed connection blocks, nats-server keeps its output, and keeps reading from it."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from tests.integration.server.broker.conftest import StartHarness
from tests.support.broker.harness import ROOM, TIMEOUT, BrokerHarness, can_connect, connect_options
from tests.support.broker.raw_client import log_in
from tests.support.held_socket import BLOCKING_MEGABYTES, build_backlog, build_overflow
from tests.support.polling import eventually
from unibus.model.subjects import room_signals
from unibus.server.broker.connections import traffic
from unibus.server.broker.connections.leftovers import LeftoverCloser
from unibus.server.broker.settings.options import BusAuth


@pytest.mark.parametrize("overflows", [False, True])
async def test_relayed_connection_cannot_publish_after_its_revocation(
    start_harness: StartHarness, monkeypatch: pytest.MonkeyPatch, overflows: bool
) -> None:
    """An overflow makes nats-server report the disconnect early, so that the revocation finds nothing to close."""
    monkeypatch.setattr(LeftoverCloser, "run", lambda _: asyncio.sleep(0))  # the relay needs no help
    harness = await start_harness(BusAuth.ENFORCE)
    mallory, bob = harness.member(ROOM), harness.member(ROOM)
    to_all = room_signals(ROOM, mallory.user).encode()
    to_self = room_signals(ROOM, mallory.user, mallory.user)
    async with (
        asyncio.timeout(TIMEOUT),
        harness.connect(bob) as bob_conn,
        harness.broker.open_relay("192.0.2.1", forwarded=False) as relay,
    ):
        signals = await bob_conn.client.subscribe(room_signals(ROOM))
        await bob_conn.client.flush()
        nonce = json.loads(relay.greeting.removeprefix(b"INFO "))["nonce"]
        options = json.dumps({"verbose": False, **connect_options(mallory, nonce)})
        relay.writer.write(f"CONNECT {options}\r\nPING\r\n".encode())
        await relay.reader.readuntil(b"PONG\r\n")

        relay.writer.write(build_backlog(to_self))
        relay.writer.write(b"PUB %s 6\r\nbefore\r\n" % to_all)
        assert (await signals.next_msg(TIMEOUT)).data == b"before"
        if overflows:
            relay.writer.write(build_overflow(to_self))
            await eventually(relay.writer.is_closing)

        await harness.broker.disconnect(mallory.user)
        relay.writer.write(b"PUB %s 5\r\nafter\r\n" % to_all)
        await bob_conn.publish()  # gives mallory's signal the time to arrive
        await bob_conn.client.publish(room_signals(ROOM, bob.user), b"end")
        assert (await signals.next_msg(TIMEOUT)).data == b"end"


async def test_output_of_closed_connections_counts_towards_the_memory_limit(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each connection alone stays below the limit, and is closed before the next one opens."""
    monkeypatch.setattr(traffic, "HIGH_MEMORY_BYTES", 0)
    monkeypatch.setattr(traffic, "MAX_USER_MEMORY", int(1.5 * BLOCKING_MEGABYTES * 1_000_000))
    mallory, bob = harness.member(ROOM), harness.member(ROOM)
    to_self = room_signals(ROOM, mallory.user, mallory.user)
    writers = []  # asyncio closes the connection of a writer that is no longer referenced
    async with harness.connect(bob) as bob_conn, AsyncExitStack() as stack:
        for _ in range(2):
            _, writer = await log_in(harness.broker.client_port, mallory)
            stack.callback(writer.transport.abort)
            writers.append(writer)
            await eventually(lambda: harness.broker.status().connections == 2)
            writer.write(build_backlog(to_self))
            writer.write(b"an invalid line, which closes the connection\r\n")
            await eventually(lambda: harness.broker.status().connections == 1)

        await harness.log.wait_for("user temporarily banned", user=mallory.user)
        assert not await can_connect(harness, mallory)
        assert not bob_conn.closed.is_set()
