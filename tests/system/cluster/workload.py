"""Control plane load for cluster tests."""

import asyncio

from tests.support.builders import identity
from unibus import Client


async def add_users_until(client: Client, stop: asyncio.Event) -> list[str]:
    """Add users one at a time until `stop` is set, and return their handles."""
    handles: list[str] = []
    while not stop.is_set():
        handle = f"user-{len(handles)}"
        await client.admin.add_user(handle, identity(handle).card())
        handles.append(handle)
    return handles
