"""Runs a real Prometheus."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp

from unibus.deploy.ports import free_ports


@contextlib.asynccontextmanager
async def run_prometheus(config: Path) -> AsyncIterator[aiohttp.ClientSession]:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    process = await asyncio.create_subprocess_exec(
        "prometheus",
        f"--config.file={config}",
        f"--storage.tsdb.path={config.parent / 'data'}",
        f"--web.listen-address={address}",
    )
    try:
        async with aiohttp.ClientSession(f"http://{address}", raise_for_status=True) as session:
            yield session
    finally:
        process.kill()
        await process.wait()
