"""Three actions in dormant rooms, beside the fleet's reports on the slow disk. The fleet does not send meanwhile.

Plain nats-server keeps no index for more than two minutes. To save that wait, the reference gets a new nats-server.

Each room has one message at the start of the store, and one at its end. The node has loaded its indexes, and then been
idle. The reference is a filtered consumer on a plain nats-server with the same files.
"""

import asyncio
import json
import sys
from collections.abc import AsyncGenerator
from functools import partial
from pathlib import Path

from nats.aio.client import Client
from nats.js.api import ConsumerConfig, DeliverPolicy

from bench.fleet import slow_disk
from bench.fleet.dormant import ACTIONS, Cost, DormantRooms, measure_cost
from bench.fleet.node import Node
from bench.fleet.probe import SEND_TIMEOUT, connect_person
from bench.fleet.store import OWNER, run_aged_node
from bench.harness import REPORTED, Case, Metric, measured
from bench.plan import Plan
from bench.support.processes import nats_client, run_process, wait_healthy
from bench.testbed import Testbed
from unibus import connect
from unibus.deploy.ports import free_ports
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.process import binary
from unibus.server.data_dir import MESSAGES_DIR

VARIANT_TIMEOUT = 1800.0
PLAIN_ACTION = "durable"


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    own, plain = await _measure(testbed.directory / "dormant", plan)
    for name, action in ACTIONS.items():
        label = f"{action.label}, beside {plan.large_store_megabytes:,} MB"
        metrics = Metric(f"{label}: longest send", "s", "<= 6.3"), Metric(f"{label}: read", "MB", "<= 50")
        variants = [measured("unibus", _select(own[name]))]
        if name == PLAIN_ACTION:
            variants.append(measured("nats-py", _select(plain), "<= 0.1", REPORTED))
        yield Case(metrics, tuple(variants), rounds=1)


def _select(cost: Cost) -> tuple[float, float]:
    return cost.longest_send, cost.megabytes_read


async def _measure(directory: Path, plan: Plan) -> tuple[dict[str, Cost], Cost]:
    """Return the cost of each action, and that of `PLAIN_ACTION` on plain nats-server."""
    async with (
        asyncio.timeout(VARIANT_TIMEOUT),
        run_aged_node(directory, plan.large_store_megabytes, dormant_rooms=list(ACTIONS)) as node,
    ):
        rooms = DormantRooms(node.url, directory)
        await rooms.prepare()
        await asyncio.sleep(plan.large_store_idle_seconds)
        costs = {name: await _measure_action(node, rooms, name) for name in ACTIONS}
        async with connect(node.url, OWNER) as client:
            room = await client.room(PLAIN_ACTION)
        await node.stop()
        return costs, await _measure_plain(node, room.id)


async def _measure_action(node: Node, rooms: DormantRooms, name: str) -> Cost:
    async with connect_person(node.url) as send:
        cost = await rooms.measure(name, send, lambda: node.disk_usage().bytes_read)
    print(f"{name}: {cost}", file=sys.stderr)
    return cost


async def _measure_plain(node: Node, room: str) -> Cost:
    """Run nats-server alone on a stopped node's store, and read the message after the store's first."""
    port, monitor = free_ports(2)
    settings = {
        "listen": f"127.0.0.1:{port}",
        "http": f"127.0.0.1:{monitor}",
        "jetstream": {"store_dir": str(node.data / MESSAGES_DIR), "sync_interval": "always"},
        "accounts": {"CORE": {"jetstream": "enabled", "users": [{"user": "bench"}]}},
        "no_auth_user": "bench",
    }
    config = node.directory / "plain.conf"
    config.write_text(json.dumps(settings))
    command = [*slow_disk.command_prefix(node.directory), str(binary.find(None)), "-c", str(config)]
    url = f"nats://127.0.0.1:{port}"
    async with run_process(command, node.directory / "plain.log"):
        await wait_healthy(f"http://127.0.0.1:{monitor}/healthz")
        async with nats_client(url) as reader, nats_client(url) as sender:
            send = partial(sender.jetstream(timeout=SEND_TIMEOUT).publish, room_messages("other", "sender"), b"hello")
            return await measure_cost(partial(_consume_one, reader, room), send, lambda: node.disk_usage().bytes_read)


async def _consume_one(client: Client, room: str) -> None:
    config = ConsumerConfig(deliver_policy=DeliverPolicy.BY_START_SEQUENCE, opt_start_seq=2)
    jetstream = client.jetstream(timeout=SEND_TIMEOUT)
    subscription = await jetstream.subscribe(room_messages(room), stream=STREAM, config=config)
    await subscription.next_msg(SEND_TIMEOUT)
