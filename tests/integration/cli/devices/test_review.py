"""The review after a theft names what still leaks, and its commands end that."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

import unibus
from tests.integration.cli.devices.conftest import Machine, MachineFactory
from tests.support.advice import follow
from tests.support.cli_devices import fail, on_terminal, succeed
from tests.support.internals import state_of

DESKTOP = ("--identity", "desktop.nk")


def act(script: Callable[..., Awaitable[None]], *machines: Machine, identity: str | None = None) -> None:
    """Run `script` with a client of each machine. `identity` names another file of the first."""

    async def run() -> None:
        keys = [machine.identity for machine in machines]
        keys[0] = machines[0].home / identity if identity else keys[0]
        async with AsyncExitStack() as stack:
            url = machines[0].environment["UNIBUS_URL"]
            await script(*[await stack.enter_async_context(unibus.connect(url, key)) for key in keys])

    asyncio.run(run())


async def swap_ops(thief: unibus.Client, bob: unibus.Client, eve: unibus.Client) -> None:
    await (await bob.create_room("ops")).add(thief.user_id)
    await (await thief.accept("ops")).leave()
    await (await eve.create_room("ops")).add(thief.user_id)
    await thief.accept("ops")


def test_commands_undo_a_go_between_and_retention(machine: MachineFactory) -> None:
    ada, carl, eve = machine("member"), machine("member"), machine("member")

    async def prepare(first: unibus.Client) -> None:
        for name in ("desktop", "laptop"):
            await first.devices.add(name, unibus.profiles.new_identity(ada.home / f"{name}.nk"))
        await (await first.create_room("it's $ops")).set_retention(max_age=30 * 86_400, max_bytes=None)

    async def steal(thief: unibus.Client, go_between: unibus.Client, accomplice: unibus.Client) -> None:
        room = await thief.room("it's $ops")
        await room.set_retention(max_age=60, max_bytes=2**16)
        await room.add(carl.handle, "owner")
        await (await go_between.accept(room.name)).add(eve.handle)
        await accomplice.accept(room.name)

    async def check(owner: unibus.Client, *others: unibus.Client) -> None:
        room = await owner.room("it's $ops")
        await room.send("after")
        assert room.retention == unibus.Retention(30 * 86_400, None)
        assert state_of(room).holders() == {owner.user_id}
        assert [await other.rooms() for other in others] == [[], []]

    act(prepare, ada)
    act(steal, ada, carl, eve, identity="laptop.nk")
    assert "not a time in the past" in fail(ada, *DESKTOP, "device", "revoke", "laptop", "--since", "2999-01-01")
    output = succeed(ada, *DESKTOP, "device", "revoke", "laptop", "--since", "1h").out
    assert "a node that helps the thief can make changes look older than this date" in output
    assert re.search(rf"^  20[-\d]+ \d\d:\d\d  {carl.handle}/first added {eve.handle} as member$", output, re.MULTILINE)
    commands = re.findall(r"undo: (.*)", output)
    (again,) = ada.run_json(*DESKTOP, "device", "revoke", "laptop", "--all")
    assert [command for change in again["changes"] for command in change["undo"]] == commands
    for command in commands:
        follow(ada, command, "room retention" if " retention " in command else "room remove")
    act(check, ada, carl, eve, identity="desktop.nk")
    assert "undo:" not in succeed(ada, *DESKTOP, "device", "revoke", "laptop").out


def test_commands_undo_a_promotion_and_a_new_room(machine: MachineFactory) -> None:
    ada, eve = machine("admin"), machine("member")

    async def prepare(first: unibus.Client) -> None:
        for name in ("desktop", "laptop"):
            await first.devices.add(name, unibus.profiles.new_identity(ada.home / f"{name}.nk"))

    async def steal(thief: unibus.Client) -> None:
        await thief.admin.set_role(eve.handle, "admin")
        await (await thief.create_room("trap")).add(eve.handle)

    async def check(client: unibus.Client) -> None:
        assert (client.find_user(eve.handle).role, await client.rooms()) == ("member", [])

    act(prepare, ada)
    act(steal, ada, identity="laptop.nk")
    output = succeed(ada, *DESKTOP, "device", "revoke", "laptop").out
    for command in ("user role", "room remove", "room archive", "room leave"):
        follow(ada, output, command)
    act(check, ada, identity="desktop.nk")


def test_recovered_machine_finds_the_swapped_room(machine: MachineFactory) -> None:
    ada, bob, eve, new = machine("member"), machine("member"), machine("member"), machine()
    code = unibus.admin.new_recovery_code()
    act(lambda client: client.devices.set_recovery_code(code), ada)
    act(swap_ops, ada, bob, eve)
    (new.home / "code").write_text(code)
    (new.home / "code").chmod(0o600)
    with on_terminal(new, "recovery", "use", "--recovery-file", "code") as screen:
        screen.wait_for("your revoked devices are first")
        screen.answer("When did you last have", "soon")
        screen.answer("When did you last have", "2h")
        screen.answer("A lost device got you into 'ops'", "y")
        assert screen.finish() == 0
    assert f"{ada.handle}/first left the room" in screen.screen
    assert "not in a room called 'ops'" in fail(new, "send", "ops", "secret")


def test_recovery_names_every_device_that_the_thief_changed(machine: MachineFactory) -> None:
    ada, bob, new = machine("admin"), machine("member"), machine()
    code = unibus.admin.new_recovery_code()
    names = ("desktop", "laptop")

    async def steal(thief: unibus.Client, victim: unibus.Client) -> None:
        for name in names:
            await thief.devices.add(name, unibus.profiles.new_identity(ada.home / f"{name}.nk"))
            await thief.devices.revoke(name)
            await victim.devices.add(name, unibus.profiles.new_identity(bob.home / f"{name}.nk"))
            await thief.devices.lock(bob.handle, keep=["first"])

    act(steal, ada, bob)
    act(lambda client: client.devices.set_recovery_code(code), ada)  # last, or each lock would need the code
    (new.home / "code").write_text(code)
    (new.home / "code").chmod(0o600)
    output = succeed(new, "recovery", "use", "--recovery-file", "code", "--since", "1h").out
    for name in names:
        assert f"/first added the device {name}\n" in output
        assert f"/first revoked {name}\n" in output
        assert f"/first locked {bob.handle} (devices: {name})\n" in output


def test_commands_restore_the_swapped_room(machine: MachineFactory) -> None:
    ada, bob, eve = machine("member"), machine("member"), machine("member")

    async def prepare(first: unibus.Client, owner: unibus.Client) -> None:
        await first.devices.add("laptop", unibus.profiles.new_identity(ada.home / "laptop.nk"))
        await (await owner.create_room("ops")).add(ada.handle)
        await first.accept("ops")

    async def steal(thief: unibus.Client, accomplice: unibus.Client) -> None:
        await (await thief.room("ops")).leave()
        await (await accomplice.create_room("ops")).add(ada.handle)
        await thief.accept("ops")

    async def check(*clients: unibus.Client) -> None:
        await (await clients[0].accept("ops")).send("secret")
        texts = [[message.text for message in await (await client.room("ops")).history()] for client in clients]
        assert texts == [["secret"], ["secret"], []]

    act(prepare, ada, bob)
    act(steal, ada, eve, identity="laptop.nk")
    for change in ada.run_json("device", "revoke", "laptop", "--since", "1h")[0]["changes"]:
        for command in change["undo"]:
            if change["needs_owner"]:
                follow(bob, command, "room add")
            else:
                follow(ada, command, "room leave")
    act(check, ada, bob, eve)
