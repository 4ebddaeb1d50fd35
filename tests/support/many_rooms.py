"""A daemon whose owner is in many rooms, and the size of their NATS logins."""

import os
import secrets
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.support.datasets import prepare_bus
from bench.support.processes import bus_id, daemon, nats_port
from bench.support.raw_nats import LoginError, connect

from unibus.crypto.identity import IdentityKeys
from unibus.crypto.nats_login import NatsLogin
from unibus.server.broker.auth import callout_protocol
from unibus.server.broker.auth.permissions import permissions_for
from unibus.server.broker.settings.keys import BrokerKeys
from unibus.server.services.interfaces import Grants


@dataclass(frozen=True, slots=True)
class LoginSize:
    connect: int
    token: int


@dataclass(frozen=True, slots=True)
class ManyRooms:
    url: str
    nats_port: int
    owner: IdentityKeys
    rooms: Sequence[str]
    login: NatsLogin


@asynccontextmanager
async def many_rooms(directory: Path, rooms: int) -> AsyncIterator[ManyRooms]:
    owner = IdentityKeys.from_secret(secrets.token_bytes(32))
    room_ids = await prepare_bus(directory / "unibus", owner, [], rooms)
    async with daemon(directory) as (url, _):
        yield ManyRooms(
            url, await nats_port(url), owner, room_ids, owner.nats_login(await bus_id(url), owner.device.nkey)
        )


async def measure_login(setup: ManyRooms, room_count: int) -> LoginSize:
    rooms = setup.rooms[:room_count]
    connection = await connect(setup.nats_port, setup.login, rooms)
    connection.close()
    return LoginSize(connection.connect_bytes, token_size(setup.owner.device.nkey, rooms))


def token_size(user: str, rooms: Sequence[str]) -> int:
    attempt = callout_protocol.LoginAttempt("N" * 56, user, 1, "127.0.0.1", "", user, "", "", "", "", "")
    granted = permissions_for(Grants(user, tuple(rooms), tuple(rooms)))
    return len(callout_protocol.build_approval(attempt, granted, BrokerKeys.generate(os.urandom), int(time.time())))


async def login_error(setup: ManyRooms, rooms: Sequence[str] | None) -> str:
    try:
        connection = await connect(setup.nats_port, setup.login, rooms)
    except LoginError as error:
        return str(error)
    connection.close()
    return ""
