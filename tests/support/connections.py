"""A connection manager without a bus."""

from collections.abc import Awaitable, Callable
from typing import Any, cast

from tests.support.builders import identity, user
from unibus.client._nats.dialer import NatsAddress
from unibus.client._nats.manager import OFFLINE_WARNING_DELAY, ConnectionManager


class StubBus:
    """Stands in for a manager's locator, access and follower. It has one node, and allows everything."""

    early_rooms = frozenset[str]()

    def __init__(self, locate: Callable[[], Awaitable[list[NatsAddress]]]) -> None:
        self.locate = locate
        self.login_error: Exception | None = None
        self.users = 1
        self.login_checks = self.catch_ups = 0

    def create_manager(self, warn_after: float = OFFLINE_WARNING_DELAY) -> ConnectionManager:
        login, stub = identity("ada").nats_login("bus", user("ada")), cast(Any, self)
        return ConnectionManager(login, stub, stub, stub, warn_after=warn_after)

    @property
    def node_count(self) -> int:
        return 1

    def describe_delay(self) -> str:
        return "no response"

    def may_subscribe(self, _room: str) -> bool:
        return True

    may_write = may_subscribe

    def count_users(self) -> int:
        return self.users

    async def check_login(self) -> None:
        self.login_checks += 1
        if self.login_error is not None:
            raise self.login_error

    def catch_up(self) -> None:
        self.catch_ups += 1
