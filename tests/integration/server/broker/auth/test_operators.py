"""Operators can inspect streams and raise replica counts with stock NATS tools, and nothing else."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from nats.aio.client import Client
from nats.js.errors import APIError

from tests.support.broker.harness import (
    ROOM,
    TIMEOUT,
    BrokerHarness,
    LogRecorder,
    Member,
    TablePolicy,
    build_broker,
    can_connect,
)
from unibus._errors import StorageUnavailableError
from unibus.crypto.encoding import dump_json
from unibus.crypto.nkeys import encode_seed
from unibus.model.subjects import STREAM, control, events
from unibus.server.broker.context import BrokerHooks
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.services.interfaces import ScaleHook

API = "$JS.API."


async def ignore_scale(_operator: str, _host: str, _stream: str, _replicas: int) -> None:
    """Ignore a change of the replica count."""


@asynccontextmanager
async def run_broker(
    home: Path, *operators: Member, on_scale: ScaleHook = ignore_scale
) -> AsyncIterator[BrokerHarness]:
    """Run a broker with these operators."""
    log, policy = LogRecorder(), TablePolicy()
    options = BrokerOptions(home, port=0, operators=tuple(item.key.public for item in operators))
    broker = build_broker(options, policy, log.logger, hooks=BrokerHooks(on_scale=on_scale))
    await broker.start()
    try:
        yield BrokerHarness(broker, policy, log)
    finally:
        await broker.stop()


class OperatorClient:
    """A stock NATS client, configured only with an operator's key."""

    def __init__(self) -> None:
        self.client = Client()
        self.errors: asyncio.Queue[str] = asyncio.Queue()

    async def next_error(self) -> str:
        """Wait for the server's next error."""
        async with asyncio.timeout(TIMEOUT):
            return (await self.errors.get()).lower()


@asynccontextmanager
async def connect_operator(port: int, operator: Member) -> AsyncIterator[OperatorClient]:
    operator_conn, closed = OperatorClient(), asyncio.Event()

    async def on_error(error: Exception) -> None:
        operator_conn.errors.put_nowait(str(error))

    async def close() -> None:
        closed.set()

    seed = encode_seed("U", operator.key.seed)
    url = f"nats://127.0.0.1:{port}"
    await operator_conn.client.connect(
        url, nkeys_seed_str=seed, allow_reconnect=False, error_cb=on_error, closed_cb=close
    )
    try:
        yield operator_conn
    finally:
        await operator_conn.client.close()
        await closed.wait()


async def test_stock_client_can_inspect_but_not_modify(tmp_path: Path) -> None:
    operator = Member()
    async with (
        run_broker(tmp_path, operator) as harness,
        connect_operator(harness.broker.client_port, operator) as operator_conn,
    ):
        assert harness.broker.status().operator is True
        alice = harness.member(ROOM)
        async with harness.connect(alice) as alice_conn:
            await alice_conn.publish()
        js = operator_conn.client.jetstream()
        before = await js.stream_info(STREAM, subjects_filter=">")
        assert before.state.messages == 1
        assert before.state.subjects is None
        assert [item.config.name for item in await js.streams_info()] == [STREAM]
        assert (await js.account_info()).streams == 1
        assert (await js.update_stream(before.config)).config == before.config
        with pytest.raises(APIError, match="not supported in non-clustered mode"):
            await js.update_stream(before.config, num_replicas=3)
        for change in ({"max_age": 1.0}, {"subjects": ["room.>", "more"]}, {"max_msgs": 1}, {"num_replicas": 2}):
            with pytest.raises(APIError, match="unibus: "):
                await js.update_stream(before.config, **change)
        with pytest.raises(APIError, match="stream not found"):
            await js.stream_info("KV_other")
        assert await js.stream_info(STREAM) == before


FORBIDDEN = (
    *(f"{API}STREAM.{call}.{STREAM}" for call in ("CREATE", "DELETE", "PURGE", "SNAPSHOT", "RESTORE")),
    *(f"{API}STREAM.{call}.{STREAM}" for call in ("MSG.GET", "MSG.DELETE", "PEER.REMOVE")),
    *(f"{API}{call}.{STREAM}" for call in ("DIRECT.GET", "CONSUMER.CREATE", "CONSUMER.LIST", "CONSUMER.NAMES")),
    f"{API}CONSUMER.MSG.NEXT.{STREAM}.x",
    f"{API}META.LEADER.STEPDOWN",
    f"room.{ROOM}.msg.UX",
    control("UX", "deliver"),
    events("UX"),
    "ops.standalone.STREAM.UPDATE.ROOMS",
    "$KV.unibus.x",
    "$SYS.REQ.SERVER.PING",
    "$SYS.REQ.USER.AUTH",
    "_INBOX.x",
)


async def test_other_publishes_are_rejected(tmp_path: Path) -> None:
    operator = Member()
    async with (
        run_broker(tmp_path, operator) as harness,
        connect_operator(harness.broker.client_port, operator) as operator_conn,
    ):
        for subject in FORBIDDEN:
            await operator_conn.client.publish(subject, b"{}")
            message = await operator_conn.next_error()
            assert "permissions violation" in message
            assert subject.lower() in message


async def test_scaling_is_audited_first_with_real_identity(tmp_path: Path) -> None:
    operator, another = Member(), Member()
    audit_entries: list[tuple[str, str, str, int]] = []
    store_available = asyncio.Event()

    async def audit(*entry: object) -> None:
        if not store_available.is_set():
            raise StorageUnavailableError("no room")
        audit_entries.append(entry)  # type: ignore[arg-type]  # matches the callback's signature

    async with (
        run_broker(tmp_path, operator, another, on_scale=audit) as harness,
        connect_operator(harness.broker.client_port, operator) as operator_conn,
    ):
        spoofed_headers = {"Nats-Request-Info": json.dumps({"user": another.key.public, "host": "192.0.2.1"})}
        body = dump_json({"num_replicas": 3})
        reply = await operator_conn.client.request(
            f"{API}STREAM.UPDATE.{STREAM}", body, headers=spoofed_headers, timeout=TIMEOUT
        )
        assert "temporarily unavailable" in reply.data.decode()
        store_available.set()
        reply = await operator_conn.client.request(
            f"{API}STREAM.UPDATE.{STREAM}", body, headers=spoofed_headers, timeout=TIMEOUT
        )
        assert "not supported in non-clustered mode" in reply.data.decode()
        assert audit_entries == [(operator.key.public, "127.0.0.1", STREAM, 3)]


async def test_operator_cannot_subscribe_to_bus_traffic(tmp_path: Path) -> None:
    operator = Member()
    async with (
        run_broker(tmp_path, operator) as harness,
        connect_operator(harness.broker.client_port, operator) as operator_conn,
    ):
        for subject in (">", "room.>", "dlv.>", "ev.>", "_INBOX_UX.>", "unibus.feed.>", "$SYS.>", f"{API}>"):
            await operator_conn.client.subscribe(subject)
            assert "permissions violation" in await operator_conn.next_error(), subject


async def test_reply_subject_cannot_trigger_api_calls(tmp_path: Path) -> None:
    """Inside JetStream's account, a response directed at the API could purge a stream."""
    operator = Member()
    async with (
        run_broker(tmp_path, operator) as harness,
        connect_operator(harness.broker.client_port, operator) as operator_conn,
    ):
        alice = harness.member(ROOM)
        async with harness.connect(alice) as alice_conn:
            await alice_conn.publish()
            before = await operator_conn.client.jetstream().stream_info(STREAM)
            for allowed_call in ("INFO", f"STREAM.INFO.{STREAM}", "STREAM.LIST", f"STREAM.UPDATE.{STREAM}"):
                for call in ("PURGE", "DELETE", "UPDATE", "CREATE"):
                    for target in (f"{API}STREAM.{call}.{STREAM}", f"ops.standalone.STREAM.{call}.{STREAM}"):
                        await operator_conn.client.publish(f"{API}{allowed_call}", b"", reply=target)
                await operator_conn.client.publish(f"{API}{allowed_call}", b"", reply=alice.sender())
            await operator_conn.client.flush()
            assert await operator_conn.client.jetstream().stream_info(STREAM) == before
            assert (await alice_conn.publish())["seq"] == 2


async def test_only_configured_keys_are_operators(tmp_path: Path) -> None:
    unknown_user = Member()
    async with run_broker(tmp_path) as harness:
        assert harness.broker.status().operator is False
        assert not await can_connect(harness, unknown_user)
    async with run_broker(tmp_path, Member()) as harness:
        assert not await can_connect(harness, unknown_user)
        async with harness.connect(harness.member(ROOM)) as member:
            for subject in (f"{API}STREAM.INFO.{STREAM}", "ops.standalone.INFO"):
                await member.client.publish(subject)
                assert "permissions violation" in (await member.next_error()).lower()
