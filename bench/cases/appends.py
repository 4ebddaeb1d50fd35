"""Signed records a second that the control plane takes, beside what the engine below it can write at all.

Each record makes a room, so that no two wait for the same log's head.
"""

import os
import secrets
import ssl
import time
from base64 import b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import aiosqlite
from nats.aio.client import Client
from yarl import URL

from bench import promises
from bench.bare import table
from bench.harness import Case, Metric, Sample, Side, several
from bench.internals import context_of
from bench.load import rate, request, server_nonce
from bench.plan import Plan
from bench.programs import daemon, fresh, healthy
from bench.stage import Stage
from unibus.client.bus import Bus, connect
from unibus.client.identities.founding import create_bus
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import sign
from unibus.crypto.identity import Identity
from unibus.daemon.data_dir import TOKEN
from unibus.model.wire import AppendRequest

AT_ONCE = 64  # records
VALUE = os.urandom(2_048)  # as large as a record that makes a room, with its sealed key

Appends = Callable[[], Awaitable[Sample]]


async def cases(stage: Stage, plan: Plan) -> AsyncGenerator[Case, None]:
    """Signed appends on SQLite and on the KV bucket of one node."""
    writer = Identity.from_secret(secrets.token_bytes(32))  # is not on the bus, so nothing is told to it
    await stage.sender.add_user("writer", writer.card())
    async with connect(stage.url, writer) as bus, table(stage.directory / "commits.sqlite3") as db:
        yield Case(
            (Metric("signed append, sqlite", "records/s"),),
            (
                Side("unibus", promises.UNIBUS_APPEND, unibus([bus], plan.appends)),
                Side("aiosqlite, a commit each", promises.COMMIT, _commits(db, plan.appends)),
                Side("aiohttp, signature, commit", promises.BARE_APPEND, lambda: _bare(stage, plan.appends)),
            ),
        )
    raw = await creates(stage.synced.publisher, plan.appends, 1)
    async with kv_bus(stage.directory / "kv") as bus:
        yield Case(
            (Metric("signed append, kv", "records/s"),),
            (
                Side("unibus", promises.UNIBUS_APPEND, unibus([bus], plan.appends)),
                Side("nats-py, KV create", promises.RAW_KV, raw),
            ),
            seconds=120,
        )


@asynccontextmanager
async def kv_bus(where: Path) -> AsyncIterator[Bus]:
    """A bus of its own on a node that keeps its records in a KV bucket. Raises UnibusError."""
    async with daemon(fresh(where), "--store", "kv") as (url, data):
        await healthy(f"{url}/healthz")  # until then it does not know whether there is a bus
        owner = Identity.from_secret(secrets.token_bytes(32))
        await create_bus(url, owner, (data / TOKEN).read_text().strip(), "owner")
        async with connect(url, owner) as bus:
            yield bus


def unibus(writers: Sequence[Bus], count: int, tls: ssl.SSLContext | None = None) -> Appends:
    """Append so many records by way of the control plane, as each of `writers` in turn."""
    return lambda: _append(writers, count, tls)


async def _append(writers: Sequence[Bus], count: int, tls: ssl.SSLContext | None) -> Sample:
    for bus in writers:
        await context_of(bus).replica.sync_directory()
    url = context_of(writers[0]).api.url
    given = await server_nonce(url, tls)
    requests = []
    for number in range(count):
        writer = writers[number % len(writers)]
        path, body = _body(writer, number)
        requests.append(_signed(writer, url / path, body, given))
    assert url.port is not None
    return (await rate(url.port, requests, AT_ONCE, tls),)


def _body(bus: Bus, number: int) -> tuple[str, bytes]:
    room, change = context_of(bus).writer.signer().create_room(bus.directory, f"room {number}", "shared")
    sealed = {user: b64u(key) for user, key in change.sealed.items()}
    return f"v1/rooms/{room}/records", AppendRequest(
        record=change.record.decode(), sealed=sealed
    ).model_dump_json().encode()


def _signed(bus: Bus, target: URL, body: bytes, given: str) -> bytes:
    nonce, now = b64u(os.urandom(16)), int(time.time())
    key = bus.identity.signing
    signed = sign(key, "POST", str(target), body, bus=bus.id, created=now, nonce=nonce, server_nonce=given)
    return request("POST", target, signed, body)


async def _bare(stage: Stage, count: int) -> Sample:
    key, url = stage.sender.identity.signing, URL(f"http://127.0.0.1:{stage.bare.port}/")
    headers = {"X-Signature": b64encode(key.sign(VALUE)).decode("ascii")}
    return (await rate(stage.bare.port, [request("POST", url, headers, VALUE)] * count, AT_ONCE),)


async def _at_once(count: int, write: Callable[[], Awaitable[object]]) -> Sample:
    rate, _ = await several(range(count), lambda _: write(), AT_ONCE)
    return (rate,)


def _commits(db: aiosqlite.Connection, count: int) -> Appends:
    return lambda: _at_once(count, lambda: db.execute_fetchall("INSERT INTO t VALUES (?)", (VALUE,)))


async def creates(client: Client, count: int, replicas: int) -> Appends:
    """Create so many keys in a bucket."""
    bucket = await client.jetstream().create_key_value(bucket="raw", replicas=replicas)
    return lambda: _at_once(count, lambda: bucket.create(secrets.token_hex(16), VALUE))
