"""Accounts for the web interface, and calls to it without a browser."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from aiohttp import ClientSession

from tests.support.builders import identity
from unibus import Profile
from unibus.apps.ui.session.account import Account
from unibus.client._config.identity_file import save_identity


def account_of(name: str, url: str, directory: Path, ca: Path | None = None) -> Account:
    path = directory / f"{name}.nk"
    save_identity(identity(name), path)
    return Account(Profile(name, url, path, ca=ca))


def session_for(link: str) -> ClientSession:
    origin, _, token = link.partition("#token=")
    return ClientSession(origin, headers={"Authorization": f"Bearer {token}"})


async def wait_phase(http: ClientSession, phase: str) -> Any:
    async with http.get("/api/events") as response:
        async for line in response.content:
            if line.startswith(b"data: ") and (state := json.loads(line[6:]))["phase"] == phase:
                return state
    raise AssertionError("the stream ended")


async def wait_state(http: ClientSession, condition: Callable[[Any], object]) -> Any:
    async with http.get("/api/events") as response:
        async for line in response.content:
            if line.startswith(b"data: ") and (state := json.loads(line[6:])).get("me") and condition(state):
                return state
    raise AssertionError("the stream ended")


async def call(http: ClientSession, path: str, **body: object) -> Any:
    async with http.request("POST" if body else "GET", f"/api/{path}", json=body or None) as response:
        assert response.ok, await response.text()
        return await response.json()
