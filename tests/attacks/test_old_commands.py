"""A bot judges a message's age by its signed time, whatever the server delivers."""

import asyncio
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from yarl import URL

from tests.support.builders import identity
from tests.support.clients import TIMEOUT, BusEndpoint, nats_url
from tests.support.polling import eventually
from tests.support.proxies import Proxy, StreamPair
from unibus import Bot, Message, Profile
from unibus._util.tasks import cancel_tasks
from unibus.client._config.identity_file import save_identity


class RewindingProxy(Proxy):
    """Makes every delivery start in 2001."""

    async def relay(self, client: StreamPair, node: StreamPair) -> None:
        async def rewind() -> None:
            while line := await client[0].readline():
                node[1].write(re.sub(rb'"time":\d{13}', b'"time":1000000000000', line))

        await asyncio.gather(rewind(), self._forward(node[0], client[1], to_client=True))


async def send_as_of(endpoint: BusEndpoint, offset: float, *texts: str) -> None:
    """Send from a client whose messages are dated `offset` seconds from now."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("unibus.client._sending.sealer.time", SimpleNamespace(time=lambda: time.time() + offset))
        async with endpoint.connect_as("ada") as ada:
            for text in texts:
                await (await ada.room("ops")).send(text)


@asynccontextmanager
async def run_until_end(bot: Bot, url: str, home: Path) -> AsyncIterator[list[str]]:
    """Run the bot until it has handled "end", and yield the texts that it handles before."""
    handled, ready, ended = list[str](), asyncio.Event(), asyncio.Event()

    @bot.on_message
    @bot.command("deploy")
    async def record(message: Message, _: str = "") -> None:
        if message.text == "end":
            ended.set()
        else:
            handled.append(message.text)

    save_identity(identity("bob"), home / "bob.nk")
    task = asyncio.create_task(bot.serve(Profile("bob", url, home / "bob.nk"), on_ready=ready.set))
    try:
        async with asyncio.timeout(TIMEOUT):
            await ready.wait()
            yield handled
            await ended.wait()
    finally:
        await cancel_tasks(task)


@pytest.fixture(autouse=True)
async def ops(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada:
        await (await ada.create_room("ops")).add("bob")


async def test_proxy_changes_the_start_time(
    endpoint: BusEndpoint, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with endpoint.connect_as("ada") as ada:
        nats_port = (await nats_url(ada)).port
    await send_as_of(endpoint, -709, "/deploy old", "old")
    async with (
        RewindingProxy(nats_port or 0) as nats,
        Proxy(URL(endpoint.url).port or 0, b'"nats_port":%d' % nats.port) as http,
        run_until_end(Bot(), http.url, tmp_path) as handled,
    ):
        await send_as_of(endpoint, -200, "/deploy skewed")
        await send_as_of(endpoint, 0, "end")
    assert handled == ["/deploy skewed"]
    assert caplog.text.count("before the bot first ran") == 2


@pytest.mark.parametrize(("offset", "reason"), [(-4000, "max_command_age is 3600"), (400, "in the future")])
@pytest.mark.parametrize("queued", [False, True])
async def test_command_age(
    endpoint: BusEndpoint, tmp_path: Path, caplog: pytest.LogCaptureFixture, offset: int, reason: str, queued: bool
) -> None:
    class LaterDatetime(datetime):
        @classmethod
        def now(cls, _: object = None) -> datetime:  # type: ignore[override]
            return datetime.now(UTC) - timedelta(seconds=offset)

    async with run_until_end(Bot(max_command_age=None) if queued else Bot(), endpoint.url, tmp_path) as handled:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("unibus.client.bot.datetime", LaterDatetime)
            await send_as_of(endpoint, 0, "/deploy", "note", "end")
            await eventually(lambda: "note" in handled)
    assert handled == (["/deploy", "note"] if queued else ["note"])
    assert (reason in caplog.text) != queued
    async with endpoint.connect_as("ada") as ada:
        notices = [message.text for message in await (await ada.room("ops")).history() if message.bot]
    assert ["I did not run /deploy" in text for text in notices] == ([] if queued else [True])
