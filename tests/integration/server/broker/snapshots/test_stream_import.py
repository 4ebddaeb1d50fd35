"""A message import replaces its own unfinished attempt, and never any other messages."""

import os
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from nats.js.errors import NoStreamResponseError

from tests.support.broker.external import external_harness
from unibus.errors import ConstraintError
from unibus.model.subjects import STORED, STREAM
from unibus.server.broker import stream_import
from unibus.server.broker.scrub.inspection import describe
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

SUBJECT = STORED.replace("*", "a").replace(">", "a")


@dataclass
class Import:
    """A snapshot of one message, and a server without a stream."""

    conns: SystemConnections
    options: BrokerOptions
    path: Path
    state: StreamState

    async def run(self, source: str) -> None:
        await stream_import.import_snapshot(self.conns, self.options, self.path, self.state, source)

    async def publish(self) -> None:
        await self.conns.core.jetstream().publish(SUBJECT, os.urandom(8))


@pytest.fixture
async def attempt(tmp_path: Path) -> AsyncIterator[Import]:
    async with external_harness(tmp_path) as (harness, _):
        session, path = harness.broker.supervisor.running(), tmp_path / "snapshot"
        async with session.monitor.poll_lock:
            await session.conns.core.jetstream().publish(SUBJECT, b"frame")
            state = await snapshot.save(session.conns, path)
            await session.conns.js.delete_stream(STREAM)
            yield Import(session.conns, BrokerOptions(tmp_path), path, state)


async def test_unfinished_import_takes_no_messages_and_is_replaced_only_by_its_owner(attempt: Import) -> None:
    conns = attempt.conns
    await snapshot.load(conns, attempt.path, attempt.state, attempt.options, subject=rooms_stream.import_subject("own"))
    await rooms_stream.ensure(conns, attempt.options.max_payload, keep_max_bytes=True)  # a daemon starts
    with pytest.raises(NoStreamResponseError):
        await attempt.publish()
    with pytest.raises(ConstraintError, match="already has messages"):
        await attempt.run("other")
    assert (await rooms_stream.fetch_state(conns)).messages == 0
    await attempt.run("own")
    assert await rooms_stream.fetch_state(conns) == attempt.state


async def test_import_is_hidden_from_the_scrubber_until_it_finishes(attempt: Import) -> None:
    conns = attempt.conns
    await snapshot.load(conns, attempt.path, attempt.state, attempt.options, subject=rooms_stream.import_subject("own"))
    assert await describe(conns, STREAM, "node") is None
    await attempt.run("own")
    assert await describe(conns, STREAM, "node") is not None


async def test_messages_after_a_finished_import_are_never_deleted(attempt: Import) -> None:
    await attempt.run("own")
    await attempt.publish()
    with pytest.raises(ConstraintError, match="already has messages"):
        await attempt.run("own")
    assert (await rooms_stream.fetch_state(attempt.conns)).messages == 2
