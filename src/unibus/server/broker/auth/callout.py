"""Serves nats-server's auth callout: queues its requests, has `LoginAuthorizer` decide them, and responds.

Errors and timeouts count as a rejection. Each daemon responds only to its own nats-server, because a lagging node could
admit a removed member. Requests are read in short time slices, so that a login storm does not starve the daemon's other
work.
"""

import asyncio
import os
import time
from collections.abc import Callable
from dataclasses import dataclass

import nats.errors
from nats.aio.client import Client
from nats.aio.msg import Msg

from unibus._errors import ServerTimeoutError
from unibus._util.tasks import BackgroundTasks, cancel_tasks, log_errors
from unibus.errors import InvalidInputError, LimitReachedError, UnibusError
from unibus.server.broker.auth import callout_protocol
from unibus.server.broker.auth.authorizer import LoginAuthorizer
from unibus.server.broker.auth.login_log import LoginLog
from unibus.server.broker.auth.login_queue import LoginQueue
from unibus.server.broker.auth.permissions import Permissions
from unibus.server.broker.process.config import AUTH_TIMEOUT
from unibus.server.broker.settings.keys import BrokerKeys

MAX_CONCURRENT_LOGINS = 512
_MAX_REQUEST_BYTES = 65_536
"""The largest callout request. 500 rooms takes 20,000 bytes; the rest is for the client's TLS certificates."""
_DECISION_TIMEOUT = AUTH_TIMEOUT * 0.75
_TIME_SLICE = 0.005
"""Seconds spent reading requests before other tasks get a turn."""


@dataclass(frozen=True, slots=True)
class CalloutCodec:
    """Decodes the callout requests of one run of nats-server, and encodes the responses.

    Attributes:
        keys: The daemon's keys.
        server_id: nats-server's id (`N…`).
        lease: Seconds after which a connection must log in again, plus up to 50% jitter; None for no limit.
        clock: The Unix time, in seconds.
        random: Returns the given number of random bytes.
    """

    keys: BrokerKeys
    server_id: str
    lease: int | None = None
    clock: Callable[[], float] = time.time
    random: Callable[[int], bytes] = os.urandom

    def decode(self, message: Msg) -> callout_protocol.LoginAttempt:
        """Decrypt and verify a request.

        Raises:
            InvalidInputError: The request is malformed, expired or not from this nats-server.
        """
        return callout_protocol.decode_request(
            message.data, _server_xkey(message), self.keys, self.server_id, int(self.clock())
        )

    def encode_approval(self, attempt: callout_protocol.LoginAttempt, permissions: Permissions) -> bytes:
        """Build the encrypted response that admits a connection."""
        now = int(self.clock())
        expires = None
        if self.lease:
            expires = now + self.lease + int.from_bytes(self.random(2)) % (self.lease // 2 + 1)
        return self._encrypt(attempt, callout_protocol.build_approval(attempt, permissions, self.keys, now, expires))

    def encode_rejection(self, attempt: callout_protocol.LoginAttempt, code: str) -> bytes:
        """Build the encrypted response that rejects a connection."""
        return self._encrypt(attempt, callout_protocol.build_rejection(attempt, code, self.keys, int(self.clock())))

    def _encrypt(self, attempt: callout_protocol.LoginAttempt, response: str) -> bytes:
        return callout_protocol.encrypt_response(response, attempt.server_xkey, self.keys.curve, self.random(24))


class CalloutService:
    """The auth callout service for one run of nats-server. `monotonic` is a monotonic clock, in seconds."""

    def __init__(
        self, codec: CalloutCodec, authorizer: LoginAuthorizer, log: LoginLog, monotonic: Callable[[], float]
    ) -> None:
        self._codec = codec
        self._authorizer = authorizer
        self._log = log
        self._monotonic = monotonic
        self._workers = BackgroundTasks(log_errors(log.logger.error))
        self._queue: LoginQueue[Msg] = LoginQueue()
        self._queued = asyncio.Event()
        self._reader: asyncio.Task[None] | None = None

    async def start(self, connection: Client, server_xkey: str | None = None) -> None:
        """Start responding. Until then only the daemon can connect.

        `connection` is in the AUTH account. In a cluster, `server_xkey` is our nats-server's curve key (`X…`), and
        requests from other nodes are ignored.
        """

        async def on_request(message: Msg) -> None:
            if server_xkey is None or _server_xkey(message) == server_xkey:
                self._enqueue(message)

        self._reader = asyncio.create_task(self._read_queue(), name="auth callout queue")
        await connection.subscribe(callout_protocol.SUBJECT, cb=on_request)
        await connection.flush()

    async def close(self) -> None:
        """Stop responding. Pending logins are not admitted."""
        await cancel_tasks(self._reader)
        await self._workers.close()

    def _enqueue(self, message: Msg) -> None:
        if len(message.data) > _MAX_REQUEST_BYTES:
            self._log.write("info", "callout request too large")
            return
        self._queue.put(message, self._monotonic())
        self._queued.set()

    async def _read_queue(self) -> None:
        while True:
            await self._queued.wait()
            deadline = self._monotonic() + _TIME_SLICE
            while (now := self._monotonic()) <= deadline:
                message = self._queue.pop(now)
                if message is None:
                    self._queued.clear()
                    break
                try:
                    await self._dispatch(message)
                except Exception:
                    self._log.logger.exception("cannot dispatch callout request")
            await asyncio.sleep(0)

    async def _dispatch(self, message: Msg) -> None:
        try:
            attempt = self._codec.decode(message)
        except InvalidInputError as error:
            self._log.write("warning", "invalid callout request", reason=error.message)
            return
        attempt = self._authorizer.restore_login(attempt)
        if len(self._workers) >= MAX_CONCURRENT_LOGINS:
            overload = LimitReachedError(f"{MAX_CONCURRENT_LOGINS} logins are already in progress: try again")
            await self._respond(message, attempt, self._reject(attempt, overload))
        else:
            self._workers.spawn(self._handle(message, attempt), "auth callout")

    async def _handle(self, message: Msg, attempt: callout_protocol.LoginAttempt) -> None:
        try:
            async with asyncio.timeout(_DECISION_TIMEOUT):
                response = self._codec.encode_approval(attempt, await self._authorizer.decide(attempt))
        except UnibusError as error:
            response = self._reject(attempt, error)
        except TimeoutError:  # expected with a large room or a busy machine, so not logged as an error
            response = self._reject(attempt, ServerTimeoutError())
        except Exception:
            self._log.logger.exception("login authorization failed")
            response = self._reject(attempt, UnibusError())
        await self._respond(message, attempt, response)

    def _reject(self, attempt: callout_protocol.LoginAttempt, error: UnibusError) -> bytes:
        self._log.rejected(attempt, error)
        return self._codec.encode_rejection(attempt, error.code)

    async def _respond(self, message: Msg, attempt: callout_protocol.LoginAttempt, response: bytes) -> None:
        try:
            await message.respond(response)
        except nats.errors.Error as error:  # our connection is lost; the client's login will time out
            self._log.write("warning", "cannot send callout response", host=attempt.host, reason=str(error))


def _server_xkey(message: Msg) -> str:
    return (message.headers or {}).get(callout_protocol.XKEY_HEADER, "")
