"""Calls that must read a room fail during an outage instead of waiting forever."""

import asyncio

import pytest
from yarl import URL

from tests.integration.bus.faults.frame_proxy import FrameAction, intercept_frames
from tests.support.builders import identity
from tests.support.clients import TIMEOUT, BusEndpoint, nats_url
from tests.support.proxies import ProxyState
from unibus import connect, retry_outages
from unibus.errors import UnavailableError


@pytest.mark.parametrize("outcome_unknown", [False, True], ids=["first key", "lost acknowledgement"])
async def test_send_fails_and_can_be_repeated(endpoint: BusEndpoint, *, outcome_unknown: bool) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await ada.create_room("ops")
        nats_port = (await nats_url(ada)).port or 0
    action: FrameAction = "drop-ack"
    async with (
        intercept_frames(URL(endpoint.url).port or 0, nats_port, lambda _: action) as (url, proxy),
        connect(url, identity("ada"), send_timeout=1) as ada,
        asyncio.timeout(TIMEOUT),
    ):
        room = await ada.room("ops")
        while outcome_unknown and not proxy.frames:
            with pytest.raises(UnavailableError):
                await room.send("alert", idempotency_key="k")
        await proxy.set_state(ProxyState.DISCONNECTED)
        with pytest.raises(UnavailableError, match="look for the idempotency key"):
            await room.send("alert", idempotency_key="k")
        action = "pass"
        await proxy.set_state(ProxyState.OPEN)
        await retry_outages(lambda: room.send("alert", idempotency_key="k"))
        assert [message.text for message in await room.history()] == ["alert"]


async def test_history_gives_up_but_following_does_not(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await (await ada.create_room("ops")).send("alert")
        nats_port = (await nats_url(ada)).port or 0
    async with (
        intercept_frames(URL(endpoint.url).port or 0, nats_port, lambda _: "pass") as (url, proxy),
        connect(url, identity("ada"), timeout=3) as ada,
        asyncio.timeout(TIMEOUT),
    ):
        room = await ada.room("ops")
        await proxy.set_state(ProxyState.DISCONNECTED)
        follower = asyncio.ensure_future(anext(room.messages("start", limit=1)))
        for outcome in await asyncio.gather(
            room.history(), anext(room.messages("start", follow=False)), return_exceptions=True
        ):
            assert isinstance(outcome, UnavailableError)
            assert "could not be read for 3 s" in outcome.message
        await proxy.set_state(ProxyState.OPEN)
        assert (await follower).text == "alert"
