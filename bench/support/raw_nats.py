"""A minimal NATS client for timing logins and disconnects."""

import asyncio
import json
import time
from collections.abc import Sequence
from dataclasses import dataclass

from unibus.crypto.encoding import b64u
from unibus.crypto.nats_login import NatsLogin
from unibus.model.subjects import events


class LoginError(ConnectionError):
    """The server rejected the login."""


@dataclass(frozen=True, slots=True)
class RawConnection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    connect_bytes: int

    async def wait_closed(self) -> float:
        """Answer pings until the server disconnects, then return `time.perf_counter()`."""
        try:
            while data := await self.reader.read(65_536):
                if b"PING\r\n" in data:
                    self.writer.write(b"PONG\r\n")
        except ConnectionError:
            pass
        return time.perf_counter()

    def close(self) -> None:
        self.writer.transport.abort()


async def connect(port: int, login: NatsLogin, rooms: Sequence[str] | None) -> RawConnection:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        nonce = await _read_nonce(reader)
        options: dict[str, object] = {"verbose": False, "pedantic": False, "lang": "x", "version": "1", "protocol": 1}
        signature = b64u(login.key.sign_nonce(nonce.encode()))
        options |= {"nkey": login.key.public, "sig": signature, "auth_token": login.token(rooms)}
        line = b"CONNECT " + json.dumps(options).encode() + b"\r\n"
        writer.write(line + b"PING\r\nSUB " + events(login.user).encode() + b" 1\r\n")
        while (reply := await reader.readline()).startswith((b"INFO", b"PING")):
            pass
    except BaseException:
        writer.transport.abort()
        raise
    if reply != b"PONG\r\n":
        writer.transport.abort()
        raise LoginError(reply.decode().strip() or "the connection was closed")
    return RawConnection(reader, writer, len(line))


async def _read_nonce(reader: asyncio.StreamReader) -> str:
    greeting = await reader.readline()
    if not greeting:
        raise LoginError("the connection was closed")
    return str(json.loads(greeting.removeprefix(b"INFO "))["nonce"])
