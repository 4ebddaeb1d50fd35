"""The subscription for flow control responses is replaced only when its message limit may be used up."""

import asyncio
import json
from pathlib import Path
from urllib.request import urlopen

from tests.support.store.kv_servers import TIMEOUT, jetstream, run_servers
from unibus._util.tasks import cancel_tasks
from unibus.server.broker.ingest.flow_control import WINDOW_MESSAGES, WINDOW_SECONDS, forward_flow_control

SUBJECT = "$JS.FC.ROOMS.a.b"


async def test_subscription_is_kept_while_idle_and_replaced_after_a_flood(tmp_path: Path) -> None:
    with run_servers(tmp_path, 1) as (server,):

        def subscription_ids() -> list[str]:
            with urlopen(f"http://127.0.0.1:{server.monitor}/subsz?subs=1&test={SUBJECT}.n1") as response:
                return [subscription["sid"] for subscription in json.load(response)["subscriptions_list"]]

        await jetstream(server, "INFO")
        daemon, reader = await server.dial(), await server.dial()
        forwarded = await reader.subscribe(SUBJECT)
        task = asyncio.create_task(forward_flow_control(daemon, daemon, "n1"))
        try:
            await asyncio.sleep(3 * WINDOW_SECONDS)
            assert await asyncio.to_thread(subscription_ids) == ["1"]
            for _ in range(2 * WINDOW_MESSAGES):
                await reader.publish("$JS.FC.ROOMS.flood.b.n1")
            async with asyncio.timeout(TIMEOUT):
                while not forwarded.pending_msgs:
                    await reader.publish(f"{SUBJECT}.n1")
                    await asyncio.sleep(0.05)
        finally:
            await cancel_tasks(task)
            await daemon.close()
            await reader.close()
