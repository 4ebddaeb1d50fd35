"""A node whose disk stalls slows its senders without extra work, counts their frames, and says that it is slow."""

import asyncio
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import aiohttp
import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.integration.bus.faults.frame_proxy import intercept_frames
from tests.stories.helpers import create_admin
from tests.support.bus import RunningBus, run_bus
from tests.support.clients import BusEndpoint
from tests.support.polling import eventually
from tests.support.processes import trace_nats_server
from unibus.client._sending.outbox import ACK_TIMEOUT
from unibus.server.broker.ingest import service


def stall_disk(bus: RunningBus) -> AbstractAsyncContextManager[None]:
    trace = bus.data_dir.with_name("trace")
    return trace_nats_server(bus.data_dir, trace, "--trace=fsync", "--inject=fsync:delay_enter=100s")


async def read_metric(bus: RunningBus, name: str) -> float:
    """Return the sum of a metric's samples, without those about the requests for metrics."""
    async with aiohttp.request("GET", f"{bus.url}/metrics") as response:
        families = text_string_to_metric_families(await response.text())
    samples = [sample for family in families for sample in family.samples if sample.name == f"unibus_{name}"]
    assert samples
    return sum(sample.value for sample in samples if "metrics" not in sample.labels.get("route", ""))


async def test_waiting_sender_neither_fetches_logs_nor_sends_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "NOTICE_INTERVAL", 0.5)  # leaves a margin for a busy test machine
    async with (
        run_bus(tmp_path / "data", users=["ada"]) as bus,
        intercept_frames(*bus.ports, lambda _: "pass") as (url, proxy),
        BusEndpoint(url, bus.data_dir).connect_as("ada") as ada,
    ):
        room = await ada.create_room("ops")
        await room.send("first")
        requests = await read_metric(bus, "http_requests_total")
        async with stall_disk(bus):
            receipt = room.send_nowait("second")
            await asyncio.sleep(1.5 * ACK_TIMEOUT)
        await receipt
        assert proxy.frames == 2
        assert await read_metric(bus, "http_requests_total") == requests
        assert await read_metric(bus, "overloaded") == 0


async def test_frame_that_is_stored_after_the_timeout_is_counted_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "STANDALONE_TIMEOUT", 0.5)
    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        async with stall_disk(bus):
            receipt = room.send_nowait("late")
            await eventually(lambda: read_metric(bus, "rejected_frames_total"))
        await receipt
        assert await read_metric(bus, "ingested_frames_total") == 1


@pytest.mark.timeout(180)
async def test_overload_is_reported_and_the_node_stays_ready(tmp_path: Path) -> None:
    async with run_bus(tmp_path / "data", process=True) as bus:
        alice = create_admin(bus, tmp_path)
        alice.run_ok("room", "create", "ops")
        async with stall_disk(bus):
            sender = alice.start("send", "ops", "hello")
            await eventually(lambda: read_metric(bus, "overloaded"), timeout=60)
            async with aiohttp.request("GET", f"{bus.url}/readyz") as response:
                assert response.status == 200
        await bus.daemon.wait_for_log("node is overloaded")
        assert "cannot keep up" in alice.run("doctor").out
        assert alice.finish(sender).status == 0
