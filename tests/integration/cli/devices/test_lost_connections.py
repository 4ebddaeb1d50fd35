"""Each device command can be repeated after losing its connection, before or after any of its records is stored."""

import asyncio
from collections.abc import Callable
from itertools import count

import pytest
from yarl import URL

from tests.integration.cli.devices.conftest import Machine, MachineFactory
from tests.support.cli import CommandResult
from tests.support.cli_devices import LINK, active_devices, history, link, succeed, waiting
from tests.support.proxies import Proxy, StreamPair

pytestmark = [pytest.mark.timeout(300), pytest.mark.parametrize("stored", [False, True])]


class CuttingProxy(Proxy):
    """Stops working at the POST request with the given number. If `stored`, the node still gets that request."""

    def __init__(self, url: str, post: int, *, stored: bool) -> None:
        super().__init__(URL(url).port or 0)
        self._posts_left, self._stored = post, stored

    @property
    def is_cut(self) -> bool:
        return self._posts_left <= 0

    async def relay(self, client: StreamPair, node: StreamPair) -> None:
        async def send_requests() -> None:
            is_last = False  # this connection carries the request at which the proxy stops
            while data := await client[0].read(1 << 16):
                if data.startswith(b"POST "):
                    self._posts_left -= 1
                    is_last = self._posts_left == 0
                if self.is_cut and not (is_last and self._stored):
                    return
                node[1].write(data)

        async def send_responses() -> None:
            while (data := await node[0].read(1 << 16)) and not self.is_cut:
                client[1].write(data)

        tasks = [asyncio.create_task(send_requests()), asyncio.create_task(send_responses())]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


def cut_each_post(
    prepare: Callable[[], Machine], check: Callable[[Machine], None], *command: str, stored: bool
) -> None:
    """For each record that `command` appends, cut it off there with a new user, and then repeat it."""

    async def run(user: Machine, post: int) -> tuple[CommandResult, bool]:
        async with CuttingProxy(user.environment["UNIBUS_URL"], post, stored=stored) as proxy:
            return await asyncio.to_thread(user.run, "--url", proxy.url, *command), proxy.is_cut

    for post in count(1):
        user = prepare()
        result, was_cut = asyncio.run(run(user, post))
        if not was_cut:
            assert (result.status, post > 1) == (0, True), result
            return
        assert (result.status, "127.0.0.1" in result.out + result.err) == (1, True), result
        succeed(user, *command)
        check(user)


def with_room(user: Machine) -> Machine:
    user.run_ok("room", "create", "ops")
    user.run_ok("send", "ops", "before")
    return user


def test_recovery_new(machine: MachineFactory, stored: bool) -> None:
    def check(user: Machine) -> None:
        succeed(user, "recovery", "use", "--recovery-file", "code")

    cut_each_post(lambda: machine("member"), check, "recovery", "new", "--file", "code", stored=stored)


def test_revoke(machine: MachineFactory, stored: bool) -> None:
    def prepare() -> Machine:
        user = with_room(machine("member"))
        user.run_ok("device", "add", "lost", "--file", "lost.nk")
        return user

    def check(user: Machine) -> None:
        assert (active_devices(user), history(user, "ops")) == (["first"], ["before"])

    cut_each_post(prepare, check, "device", "revoke", "lost", stored=stored)


def test_recover(machine: MachineFactory, stored: bool) -> None:
    def prepare() -> Machine:
        user = with_room(machine("member"))
        succeed(user, "recovery", "new", "--file", "code")
        return user

    def check(user: Machine) -> None:
        assert (len(active_devices(user)), history(user, "ops")) == (2, ["before"])

    cut_each_post(prepare, check, "recovery", "use", "--recovery-file", "code", stored=stored)


@pytest.mark.slow
def test_approval(machine: MachineFactory, stored: bool) -> None:
    old, new = machine("member"), machine()
    url = old.environment["UNIBUS_URL"]

    def attempt(proxy_url: str) -> None:
        with (
            waiting(old, "token", "--url", proxy_url, "device", "add", "laptop", "--public-url", url) as (
                adding,
                token,
            ),
            waiting(new, "digits", *LINK, token) as (joining, digits),
        ):
            result = old.finish(adding, digits.encode())
            assert (result.status, proxy_url in result.err) == (1, True), result
            assert not stored or new.finish(joining).status == 0

    async def run() -> None:
        async with CuttingProxy(url, 3, stored=stored) as proxy:  # the invite, the first device's card, the new one
            await asyncio.to_thread(attempt, proxy.url)

    asyncio.run(run())
    if not stored:
        link(old, new, "laptop")
    assert active_devices(new) == ["first", "laptop"]


@pytest.mark.slow
def test_join_request(machine: MachineFactory, stored: bool) -> None:
    old, new = machine("member"), machine()

    async def run(token: str) -> CommandResult:
        async with CuttingProxy(old.environment["UNIBUS_URL"], 1, stored=stored) as proxy:
            return await asyncio.to_thread(new.run, *LINK, token, "--url", proxy.url)

    with waiting(old, "token", "device", "add", "laptop") as (adding, token):
        assert asyncio.run(run(token)).status == 1
        with waiting(new, "digits", *LINK, token) as (joining, digits):
            assert (old.finish(adding, digits.encode()).status, new.finish(joining).status) == (0, 0)
