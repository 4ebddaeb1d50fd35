"""Pushes arrive although each vendor's service has rules of its own."""

import ssl
import time
from email.utils import formatdate
from functools import partial

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from yarl import URL

from tests.integration.apps.pager.test_push import site  # noqa: F401 - a fixture
from tests.support.phones import subscribe
from tests.support.polling import eventually
from tests.support.push_service import run_push_service
from tests.support.ui import call
from unibus.apps.pager.outlet import Outlet
from unibus.apps.pager.phones import delivery
from unibus.apps.pager.phones.webpush import PushSender, Subscription
from unibus.errors import UnavailableError


@pytest.fixture
async def service(tmp_path, monkeypatch):
    async with run_push_service(tmp_path) as service:
        monkeypatch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
        yield service


@pytest.fixture(autouse=True)
def push_each_line(monkeypatch):
    """Skip the five seconds between two pushes of a room's chat."""
    monkeypatch.setattr(delivery, "Outlet", partial(Outlet, merge_interval=0))


async def push_from(origin, service):
    sender = PushSender(ec.generate_private_key(ec.SECP256R1()), origin, [URL(service.url)])
    subscription = Subscription.model_validate(service.subscribe(sender.public_key).to_json())
    async with sender.running():
        return await sender.send(subscription, b"{}", priority=5)


async def say(room, subscriber, text):
    """Send a line of chat, and return the headers of its push."""
    count = len(subscriber.headers)
    await room.send(text)
    await eventually(lambda: len(subscriber.headers) > count)
    return subscriber.headers[count]


async def test_google_holds_back_no_mention_and_no_chat_that_is_being_read(site, monkeypatch):  # noqa: F811
    site.service.imitate("Google", monkeypatch)
    async with site.serve() as ui, site.node.connect_as("ada") as ada:
        phone = await ui.pair("phone")
        subscriber = await subscribe(phone, site.service)
        ops = await ada.room("ops")
        for number in range(25):
            await say(ops, subscriber, f"line {number}")
        await say(ops, subscriber, "@bob look")
        assert subscriber.held_back == 0

        # Unread chat must not fill the 100 places that Google has for a phone that is offline.
        has_topic = ["Topic" in await say(ops, subscriber, f"more {number}") for number in range(26)]
        assert has_topic == [False] * 24 + [True] * 2
        assert "Topic" not in await say(ops, subscriber, "@bob look again")

        [last] = await ops.history(1)
        await call(phone, f"rooms/{ops.id}/read", position=str(last.position))
        assert "Topic" not in await say(ops, subscriber, "after reading")


@pytest.mark.parametrize("vendor", ["Apple", "Microsoft", "Mozilla"])
async def test_other_vendors_get_a_topic_at_once_but_not_for_a_mention(site, monkeypatch, vendor):  # noqa: F811
    site.service.imitate(vendor, monkeypatch)
    async with site.serve() as ui, site.node.connect_as("ada") as ada:
        subscriber = await subscribe(await ui.pair("phone"), site.service)
        ops = await ada.room("ops")
        topic = (await say(ops, subscriber, "hello"))["Topic"]
        assert len(topic) == 32
        assert ops.id not in topic
        assert "Topic" not in await say(ops, subscriber, "@bob look")


@pytest.mark.parametrize(
    ("origin", "contact"),
    [
        ("http://localhost:8480", "mailto:unibus@example.com"),
        ("https://nas.local", "mailto:unibus@example.com"),
        ("https://nas", "mailto:unibus@example.com"),
        ("https://nas.home.arpa:8443", "mailto:unibus@example.com"),
        ("https://192.168.1.10", "mailto:unibus@example.com"),
        ("https://[fd00::1]", "mailto:unibus@example.com"),
        ("https://chat.example.org", "https://chat.example.org"),
    ],
)
async def test_apple_accepts_the_contact(service, monkeypatch, origin, contact):
    service.imitate("Apple", monkeypatch)
    assert await push_from(origin, service) == 201
    assert service.contacts == {contact}


async def test_retry_after_is_a_number_or_a_date(service):
    async def read_delay(header):
        service.headers = {"Retry-After": header}
        with pytest.raises(UnavailableError) as raised:
            await push_from("https://chat.example.org", service)
        return raised.value.retry_after or 0

    service.status = 429
    assert await read_delay("120") == 120
    assert 3000 < await read_delay(formatdate(time.time() + 3600, usegmt=True)) <= 3600
    for header in (
        "Sun, 06 Nov 1994 08:49:37 GMT",
        "Sun Nov  6 08:49:37 1994",
        "Sun, 99 Nov 1994 08:49:37 GMT",
        "x",
        "",
    ):
        assert await read_delay(header) == 0
