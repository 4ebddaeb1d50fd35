"""A minimal aiohttp server that verifies signatures, commits to SQLite, and hashes and syncs uploads."""

import asyncio
import hashlib
import os
import sys
from base64 import b64decode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiosqlite
import uvloop
from aiohttp import web

from unibus.crypto.nkeys import verify


@asynccontextmanager
async def open_database(path: Path) -> AsyncIterator[aiosqlite.Connection]:
    async with aiosqlite.connect(path, isolation_level=None) as db:
        for statement in ("PRAGMA journal_mode = WAL", "PRAGMA synchronous = FULL", "CREATE TABLE t (value BLOB)"):
            await db.execute_fetchall(statement)
        yield db


async def serve(public_key: str, blob: Path) -> None:
    response = b'{"records":[],"head":{"sequence":2,"hash":"' + b"A" * 43 + b'"}}'

    def check(request: web.Request, signed: bytes) -> None:
        if not verify(public_key, signed, b64decode(request.headers["X-Signature"])):
            raise web.HTTPUnauthorized

    async def read(request: web.Request) -> web.Response:
        check(request, request.headers["X-Signed"].encode())
        return web.Response(body=response, content_type="application/json")

    async def append(request: web.Request) -> web.Response:
        value = await request.read()
        check(request, value)
        await db.execute_fetchall("INSERT INTO t VALUES (?)", (value,))
        return web.Response(body=response, content_type="application/json")

    async def upload(request: web.Request) -> web.Response:
        digest = hashlib.sha256()
        with blob.open("wb") as file:
            async for chunk in request.content.iter_any():
                digest.update(chunk)
                file.write(chunk)
            file.flush()
            await asyncio.to_thread(os.fsync, file.fileno())
        return web.Response(text=digest.hexdigest())

    async def download(_: web.Request) -> web.FileResponse:
        return web.FileResponse(blob)

    app = web.Application()
    app.router.add_get("/", read)
    app.router.add_post("/", append)
    app.router.add_put("/blob", upload)
    app.router.add_get("/blob", download)
    runner = web.AppRunner(app, access_log=None)
    async with open_database(blob.with_suffix(".sqlite3")) as db:
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        print("port", runner.addresses[0][1], os.getpid(), flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(serve(sys.argv[1], Path(sys.argv[2])))
