"""Signed HTTP reads and appends, compared with aiohttp handlers that verify one signature.

The appends create rooms as one user. The reference commits each append to SQLite.
"""

import os
import time
from base64 import b64encode
from collections.abc import AsyncGenerator

from tests.support.internals import context_of, directory_of
from yarl import URL

from bench.harness import Case, Metric, Sample, Variant
from bench.plan import Plan
from bench.support.http_load import encode_request, fetch_nonce, request_rate
from bench.testbed import Testbed
from unibus.client._config.identity_file import new_identity
from unibus.client._logs.changes import RecordSigner
from unibus.client.client import Client, connect
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import sign
from unibus.model.api.schemas import AppendRequest

CONCURRENCY = 32
RECORD = os.urandom(2_048)  # the size of a room creation record with its sealed key


async def cases(testbed: Testbed, plan: Plan) -> AsyncGenerator[Case]:
    yield Case(
        (Metric("signed read", "requests/s"),),
        (
            Variant("unibus", lambda: _read(testbed, plan.requests)),
            Variant("aiohttp", lambda: _reference_read(testbed, plan.requests)),
        ),
    )
    yield Case(
        (Metric("signed append", "records/s"),),
        (
            Variant("unibus", lambda: _append(testbed, plan.appends)),
            Variant("aiohttp", lambda: _reference_append(testbed, plan.appends)),
        ),
    )


async def _read(testbed: Testbed, count: int) -> Sample:
    head = directory_of(testbed.sender).head.sequence
    url = URL(testbed.url) / "v1/directory/records" % {"after": str(head)}
    key, bus, now = context_of(testbed.sender).identity.signing, testbed.sender.id, int(time.time())
    node_nonce = await fetch_nonce(url)

    def signed() -> dict[str, str]:
        nonce = b64u(os.urandom(16))
        return sign(key, "GET", str(url), b"", bus=bus, created=now, nonce=nonce, server_nonce=node_nonce)

    requests = [encode_request("GET", url, signed()) for _ in range(count)]
    assert url.port is not None
    return (await request_rate(url.port, requests, CONCURRENCY),)


async def _reference_read(testbed: Testbed, count: int) -> Sample:
    url = URL(f"http://127.0.0.1:{testbed.http_reference.port}/")
    key = context_of(testbed.sender).identity.signing

    def signed() -> dict[str, str]:
        text = b64u(os.urandom(16))
        return {"X-Signed": text, "X-Signature": b64encode(key.sign(text.encode())).decode("ascii")}

    return (
        await request_rate(
            testbed.http_reference.port, [encode_request("GET", url, signed()) for _ in range(count)], CONCURRENCY
        ),
    )


async def _append(testbed: Testbed, count: int) -> Sample:
    url, handle = URL(testbed.url), f"creator-{os.urandom(4).hex()}"
    identity = new_identity(testbed.directory / f"{handle}.nk")  # one round uses up a user's limit on rooms
    await testbed.sender.admin.add_user(handle, identity.card())
    async with connect(testbed.url, identity) as client:
        bodies = [_create_room_request(client, number) for number in range(count)]
        node_nonce = await fetch_nonce(url)
        requests = [_sign_post(client, url / path, body, node_nonce) for path, body in bodies]
    assert url.port is not None
    return (await request_rate(url.port, requests, CONCURRENCY),)


def _create_room_request(client: Client, number: int) -> tuple[str, bytes]:
    signer = RecordSigner(context_of(client).identity, int(time.time()), os.urandom)
    room, change = signer.create_room(directory_of(client), f"room {number}", "shared")
    sealed = {user: b64u(key) for user, key in change.sealed.items()}
    return f"v1/rooms/{room}/records", AppendRequest(
        record=change.record.decode(), sealed=sealed
    ).model_dump_json().encode()


def _sign_post(client: Client, target: URL, body: bytes, node_nonce: str) -> bytes:
    nonce, now = b64u(os.urandom(16)), int(time.time())
    key = context_of(client).identity.signing
    signed = sign(key, "POST", str(target), body, bus=client.id, created=now, nonce=nonce, server_nonce=node_nonce)
    return encode_request("POST", target, signed, body)


async def _reference_append(testbed: Testbed, count: int) -> Sample:
    key, url = context_of(testbed.sender).identity.signing, URL(f"http://127.0.0.1:{testbed.http_reference.port}/")
    headers = {"X-Signature": b64encode(key.sign(RECORD)).decode("ascii")}
    return (
        await request_rate(
            testbed.http_reference.port, [encode_request("POST", url, headers, RECORD)] * count, CONCURRENCY
        ),
    )
