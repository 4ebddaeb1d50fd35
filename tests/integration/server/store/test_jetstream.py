"""The JetStream client against a real server: the cases where `nats.js` on its own would behave differently."""

from collections.abc import AsyncIterator
from typing import Any

import nats.errors
import pytest
from nats.aio.msg import Msg
from nats.js.errors import NotFoundError

from tests.support.store.kv_servers import TIMEOUT, JetStreamServer, connect, jetstream
from unibus.server.store.jetstream import JetStream, Publication


@pytest.fixture
async def js(server: JetStreamServer) -> AsyncIterator[JetStream]:
    await jetstream(server, "INFO")  # waits until the server is ready
    client = await connect(server.port)
    js = JetStream(client, TIMEOUT)
    yield js
    await js.delete_stream("TEST")
    await client.close()


async def test_update_preserves_other_settings_exactly(js: JetStream) -> None:
    max_age = 2**60 + 1  # nats-py's StreamConfig would round this to float seconds
    await js.add_stream({"name": "TEST", "max_age": max_age, "allow_atomic": True, "allow_msg_ttl": True})
    before = await js.stream_config("TEST")
    assert before is not None
    await js.update_stream({**before, "max_msgs": 7})
    assert await js.stream_config("TEST") == {**before, "max_age": max_age, "max_msgs": 7}


async def test_missing_stream_is_not_mistaken_for_a_missing_message(js: JetStream) -> None:
    assert await js.stream_info("TEST") is None
    with pytest.raises(NotFoundError):
        await js.get_message("TEST", sequence=1)
    await js.add_stream({"name": "TEST"})
    assert await js.get_message("TEST", sequence=1) is None


async def test_publish_without_a_stream_has_no_responders(js: JetStream) -> None:
    with pytest.raises(nats.errors.NoRespondersError):
        await js.publish([Publication("nowhere", b"", {})])


@pytest.mark.parametrize("response", [b"", b"[]", b"{}", b'{"error": 1}'])
async def test_malformed_response_is_a_nats_error(js: JetStream, response: bytes) -> None:
    async def respond(msg: Msg) -> None:
        await msg.respond(response)

    await js.client.subscribe("impostor", cb=respond)
    with pytest.raises(nats.errors.Error, match="malformed"):
        await js.publish([Publication("impostor", b"", {})])


async def test_a_deletion_between_pages_hides_no_subject(js: JetStream) -> None:
    class DeletingJetStream(JetStream):
        async def request(self, call: str, body: object = None) -> dict[str, Any]:
            page = await super().request(call, body)
            await js.purge("TEST", subjects[0])
            return page

    subjects = [f"test.{number:06}" for number in range(100_005)]  # a page has 100,000
    await js.add_stream({"name": "TEST", "subjects": ["test.*"], "storage": "memory"})
    for number, subject in enumerate(subjects):
        if number % 1000 == 4:
            await js.publish([Publication(subject, b"", {})])
        else:
            await js.client.publish(subject)
    listing = await DeletingJetStream(js.client, TIMEOUT).list_subjects("TEST", "test.*")
    assert listing.counts.keys() == set(subjects)
