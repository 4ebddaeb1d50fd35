"""Answers nats-server's auth callout: may this connection come in, and what may it touch?

The policy decides; errors and time-outs count as a refusal. Each daemon answers only for its own server, because one
that is behind could admit a removed member. However many connect at once, the daemon's other work goes on, and its log
does not fill up.
"""

import asyncio
from collections.abc import Callable

import nats.errors
from nats.aio.msg import Msg
from structlog.typing import FilteringBoundLogger

from unibus.bus.connected.pace import Pace
from unibus.bus.connected.registry import Registry
from unibus.bus.keys import BusKeys
from unibus.bus.links import Links
from unibus.bus.login import callout_core as core
from unibus.bus.login.login_queue import LoginQueue
from unibus.bus.login.permissions import EVERYTHING, Permissions, permissions
from unibus.bus.options import BusAuth
from unibus.bus.server.config import AUTH_TIMEOUT
from unibus.bus.workers import Workers
from unibus.errors import AnswerTimeout, InvalidInput, LimitReached, NotAUser, RateLimited, UnibusError
from unibus.model.rates import Rates, address_key
from unibus.services.audit import ACTOR
from unibus.services.ports import BusPolicy, Decided
from unibus.services.refusals import Refusals
from unibus.tasks import end_tasks

MOST_AT_ONCE = 512
MOST_OF_ONE = 1000
"""Connections of one user at one server, so that nobody can take them all."""
LOGINS, LOGINS_AT_ONCE = 50, 500
"""Each second from one address: after a restart, a thousand clients behind one address are back within ten seconds."""
RECALLS, RECALLS_AT_ONCE = 0.1, 20
"""Each second for one connection: nats-server asks again about all of them when it reloads its configuration."""
_REMEMBERED = 10_000
"""Addresses, and connections, whose rates are remembered."""
_LONGEST = 65_536
"""Bytes of a request: 500 rooms make it 20,000, and the rest is for a client's certificates."""
_SHOWN = 64
"""Characters that are logged of a name that a stranger claims; a user's has 56."""
_DECIDE_WITHIN = AUTH_TIMEOUT * 0.75
_SLICE = 0.005
"""Seconds of reading requests before other tasks get their turn."""


class Callout:
    """Answers the callouts of one run of the server, whose id is `server` (`N…`).

    With `lease`, in seconds, a connection ends after one to one and a half times as long, and has to be authorized
    again. `node` is this node's name in a cluster, None for a single node. Users are refused while `withheld`
    or `pace` say so. `monotonic`
    gives seconds of a monotonic clock.
    """

    def __init__(
        self,
        links: Links,
        keys: BusKeys,
        server: str,
        policy: BusPolicy,
        registry: Registry,
        pace: Pace,
        mode: BusAuth,
        *,
        clock: Callable[[], float],
        random: Callable[[int], bytes],
        log: FilteringBoundLogger,
        decided: Decided,
        monotonic: Callable[[], float],
        lease: int | None = None,
        node: str | None = None,
        withheld: Callable[[str], bool] = lambda _user: False,
    ) -> None:
        self._links = links
        self._keys = keys
        self._server = server
        self._policy = policy
        self._registry = registry
        self._pace = pace
        self._mode = mode
        self._clock = clock
        self._random = random
        self._log = log
        self._decided = decided
        self._lease = lease
        self._own_curve = links.curve if node is not None else None
        self._withheld = withheld
        self._node = node
        self._monotonic = monotonic
        self._logins = Rates(LOGINS, LOGINS_AT_ONCE, _REMEMBERED)
        self._recalls = Rates(RECALLS, RECALLS_AT_ONCE, _REMEMBERED)
        self._noted = Refusals()
        self._workers = Workers("auth callout", MOST_AT_ONCE, log)
        self._queue: LoginQueue[Msg] = LoginQueue()
        self._more = asyncio.Event()
        self._reading: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Begin to answer. Until then only the daemon can connect."""
        self._reading = asyncio.create_task(self._read(), name="auth callout queue")
        await self._links.auth.subscribe(core.SUBJECT, cb=self._asked)
        await self._links.auth.flush()

    async def close(self) -> None:
        """Stop answering. Whoever waits for an answer is not admitted."""
        await end_tasks(self._reading)
        await self._workers.close()

    async def _asked(self, message: Msg) -> None:
        if self._own_curve is not None and _reply_to(message) != self._own_curve:
            return  # another server of the cluster asks its own daemon; nobody else can read it
        if len(message.data) > _LONGEST:
            self._note(self._log.info, "a callout request was too long")
            return
        self._queue.join(message, self._monotonic())
        self._more.set()

    async def _read(self) -> None:
        while True:
            await self._more.wait()
            until = self._monotonic() + _SLICE
            while (now := self._monotonic()) <= until:
                message = self._queue.next(now)
                if message is None:
                    self._more.clear()
                    break
                try:
                    await self._take(message)
                except Exception as error:  # noqa: BLE001 - one that cannot be read must not keep all others outside
                    self._log.error("a callout request could not be read", exc_info=error)
            await asyncio.sleep(0)

    async def _take(self, message: Msg) -> None:
        now = int(self._clock())
        try:
            attempt = core.read_request(message.data, _reply_to(message), self._keys, self._server, now)
        except InvalidInput as error:
            self._note(self._log.warning, "a callout request was not understood", reason=error.message)
            return
        known = self._registry.known(attempt.cid)
        if known is not None and known.rooms is not None:
            attempt = core.recall(attempt, known)
            self._registry.asked(attempt.cid, known.user, self._monotonic())
        if self._workers.full:
            await self._answer(message, attempt, self._refuse(attempt, LimitReached("too many connect at once")))
        else:
            self._workers.run(self._handle(message, attempt))

    async def _handle(self, message: Msg, attempt: core.Attempt) -> None:
        try:
            async with asyncio.timeout(_DECIDE_WITHIN):
                answer = await self._decide(attempt)
        except UnibusError as error:
            answer = self._refuse(attempt, error)
        except TimeoutError:  # a room is large, or the machine busy: nothing is wrong, and many may meet it at once
            answer = self._refuse(attempt, AnswerTimeout())
        except Exception as error:  # noqa: BLE001 - whatever goes wrong inside, the outside hears a refusal
            self._log.error("a connection could not be decided", exc_info=error)
            answer = self._refuse(attempt, UnibusError())
        await self._answer(message, attempt, answer)

    async def _decide(self, attempt: core.Attempt) -> str:
        if self._mode is BusAuth.OFF:
            return self._let_in_unchecked(attempt)
        try:
            return await self._admit(attempt)
        except UnibusError as error:
            if self._mode is BusAuth.ENFORCE:
                raise
            self._note(
                self._log.warning,
                "enforce would refuse this connection",
                user=attempt.claimed[:_SHOWN],
                host=attempt.host,
                code=error.code,
                reason=error.message,
            )
            return self._let_in_unchecked(attempt)

    async def _admit(self, attempt: core.Attempt) -> str:
        """The approval of an authenticated member. A revocation that comes while the policy decides wins."""
        user = self._prove_again(attempt) if attempt.recalled else self._prove(attempt)
        ACTOR.set(user)
        if self._pace.kept_out(user, self._monotonic()):
            raise RateLimited("this identity asked too much of the bus: it is let in again after a while")
        rooms = core.wished_rooms(attempt)
        connection = self._registry.asked(attempt.cid, user, self._monotonic())
        if self._registry.held_by(user) > MOST_OF_ONE:
            self._registry.gone(attempt.cid)
            raise LimitReached(f"one user may have {MOST_OF_ONE} connections: close some")
        try:
            grants = await self._policy.admit(user, rooms)
        except BaseException:
            if not connection.alive:  # one that is up and now turned away is gone when the server has said so
                self._registry.gone(attempt.cid)
            raise
        if connection.revoked or self._withheld(user):
            raise NotAUser("this identity's rights changed while it connected: connect again")
        connection.nkey, connection.certificate = attempt.nkey, attempt.certificate
        connection.rooms = frozenset((*grants.write, *grants.read))
        enforced = self._mode is BusAuth.ENFORCE
        granted = permissions(grants, self._node) if enforced else EVERYTHING
        self._decided(user, attempt.host, None)
        return self._approve(attempt, granted)

    def _prove(self, attempt: core.Attempt) -> str:
        """The user of a new connection. The rate limit comes first: it costs less than checking a signature."""
        address = address_key(attempt.host)
        if address is not None and self._logins.wait(address, self._monotonic()):
            raise RateLimited("too many connect from this address: try again in some seconds")
        return core.prove(attempt, self._policy.bus_id())

    def _prove_again(self, attempt: core.Attempt) -> str:
        """The user of a connection that nats-server asks about once more.

        If this fails, the client has sent a second login over its open connection. nats-server then no longer reports
        the end of that connection nor how much it sends, so such a user is kept out for a while.
        """
        now = self._monotonic()
        try:
            if self._recalls.wait(str(attempt.cid), now):
                raise RateLimited("a connection logs in once")
            return core.prove(attempt, self._policy.bus_id())
        except UnibusError:
            self._pace.keep_out(attempt.claimed, now)
            raise

    def _let_in_unchecked(self, attempt: core.Attempt) -> str:
        connection = self._registry.asked(attempt.cid, attempt.claimed, self._monotonic())
        connection.nkey, connection.certificate, connection.rooms = attempt.nkey, attempt.certificate, frozenset()
        return self._approve(attempt, EVERYTHING)

    def _approve(self, attempt: core.Attempt, granted: Permissions) -> str:
        now = int(self._clock())
        # Half as long again at most, each its own time, so that those who came together do not come back together.
        late = int.from_bytes(self._random(2)) % (self._lease // 2 + 1) if self._lease else 0
        until = now + self._lease + late if self._lease else None
        return core.approval(attempt, granted, self._keys, now, until)

    def _refuse(self, attempt: core.Attempt, error: UnibusError) -> str:
        user, host = attempt.claimed[:_SHOWN], attempt.host
        self._note(self._log.info, "a connection was refused", user=user, host=host, code=error.code)
        self._decided(attempt.claimed, attempt.host, error)
        return core.refusal(attempt, error.code, self._keys, int(self._clock()))

    async def _answer(self, message: Msg, attempt: core.Attempt, answer: str) -> None:
        sealed = core.seal(answer, attempt.reply_to, self._keys.curve, self._random(24))
        try:
            await message.respond(sealed)
        except nats.errors.Error as error:
            # The link is lost. The connection that waits is given up on.
            self._note(self._log.warning, "a callout could not be answered", host=attempt.host, reason=str(error))

    def _note(self, say: Callable[..., object], event: str, **facts: str) -> None:
        """Log what anybody can cause: a limited number for each address and in all, with how many were left out."""
        left_out = self._noted.note(address_key(facts.get("host")), self._monotonic())
        if left_out is not None:
            say(event, **facts, left_out=left_out)


def _reply_to(message: Msg) -> str:
    return (message.headers or {}).get(core.XKEY_HEADER, "")
