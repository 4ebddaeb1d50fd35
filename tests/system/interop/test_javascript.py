"""A JavaScript client, written only from the protocol specification and test vectors, shares a bus with ours.

Do not adapt one side to the other: a failure here is a bug in the specification, the vectors or the library.
"""

import asyncio
import json
import os
import re
from contextlib import AsyncExitStack
from dataclasses import replace
from io import BytesIO
from pathlib import Path

import pytest

from tests.support.builders import device, identity, user
from tests.support.bus import run_bus
from tests.support.clients import BusEndpoint, tail
from tests.support.daemon import Daemon
from tests.support.frame_injection import inject_frame
from tests.support.impostor import NODE_HOST, REMOTE_HOST, fetch_directory, intercept
from tests.support.internals import directory_of, new_sealer, state_of
from tests.support.node_options import node_options
from tests.support.restore import restore_backdated
from tests.system.interop.js_client import JsClient, run
from unibus import Client as Bus
from unibus import connect
from unibus.admin import new_recovery_code
from unibus.crypto import nkeys
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.invites import read_token
from unibus.server.daemon.node import open_node


async def join(client: JsClient, ada: Bus, file: Path) -> dict[str, object]:
    """Join the bus as jay, the JavaScript user."""
    invite = await ada.admin.invite_user()
    return await client.call("join", file=str(file), token=invite.text, handle="jay")


@pytest.fixture
def jay(tmp_path: Path) -> Path:
    """The path of jay's state file."""
    return tmp_path / "jay.json"


@pytest.mark.timeout(300)
async def test_vectors(node: str) -> None:
    files = ("vectors.test.js", "blobs.test.js", "delivery.test.js", "devices.test.js", "questions.test.js")
    status, output = await run(node, "--test", "--test-reporter=tap", *files)
    assert status == 0, output
    passed = re.search(r"^# pass (\d+)$", output, re.MULTILINE)
    assert passed is not None
    assert int(passed[1]) > 400


async def test_encrypts_the_line_and_refuses_an_impostor(client: JsClient, jay: Path, tmp_path: Path) -> None:
    async with (
        run_bus(tmp_path / "data", users=["ada"], http_host=NODE_HOST) as bus,
        intercept(("127.0.0.1", bus.ports[0]), tmp_path / "impostor") as path,
        bus.connect_as("ada") as ada,
    ):
        invite = await ada.admin.invite_user(url=f"http://{REMOTE_HOST}:{path.port}")
        assert "user" in await client.call("join", file=str(jay), token=invite.text, handle="jay")
        room = await ada.create_room("ops")
        await room.add("jay")
        assert "numbers" in await client.call("send", file=str(jay), room="ops", texts=["hello"])
        assert (await client.call("read", file=str(jay), room="ops", count=1))["messages"][0]["text"] == "hello"
        assert {request.split()[1] for request in path.cleartext} == {b"/v1/ca"}

        path.impostor.records = await fetch_directory(ada)
        await path.redirect("impostor")
        assert (await client.call("show", file=str(jay)))["rejected"] == "certificate-rejected"


async def test_joins_reads_all_epochs_and_sends(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("cyd", "reader")
        await room.send("one", headers={"title": "first"})
        await room.rotate()
        await (await bob.room("ops")).send("two")
        await room.remove("cyd")
        await asyncio.gather(*[room.send(text) for text in ("three", "four")])
        assert await join(client, ada, jay) == {"user": ada.find_user("jay").id}
        assert jay.stat().st_mode & 0o777 == 0o600  # noqa: ASYNC240 - a quick call
        assert (await client.call("read", file=str(jay), room="ops", count=4))["rejected"] == "not-found"
        await room.add("jay")
        result = await client.call("read", file=str(jay), room="ops", count=4)
        assert result["rejected"] == []
        expected = [("ada", "one"), ("bob", "two"), ("ada", "three"), ("ada", "four")]
        assert [(item["handle"], item["text"]) for item in result["messages"]] == expected
        assert result["messages"][0]["headers"] == {"title": "first"}
        async with tail(await bob.room("ops")) as bob_reader:
            sent = await client.call(
                "send",
                file=str(jay),
                room="ops",
                texts=["five", "söx"],
                fields={"reply_to": result["messages"][3]["id"]},
            )
            assert len(sent["numbers"]) == 2
            assert (await bob_reader.wait_for(6))[4:] == ["five", "söx"]
            assert [message.handle for message in bob_reader.messages[4:]] == ["jay", "jay"]
            assert bob_reader.messages[4].reply_to == bob_reader.messages[3].id
            assert bob_reader.rejected == []


@pytest.mark.slow
async def test_rotates_a_compromised_key_before_sending(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        await join(client, ada, jay)
        for name, history in (("open", "shared"), ("closed", "since-join")):
            room = await ada.create_room(name, history)  # type: ignore[arg-type]  # the literal is lost in the tuple
            await room.add("bob")
            await room.add("cyd")
            await room.send("before")
            await room.add("jay")
        async with endpoint.connect_as("cyd") as cyd:
            await cyd.admin.revoke_user(
                "cyd"
            )  # unlike an admin's revocation, this leaves the rotation to the next sender
        for name, expected in (("open", ["before", "after"]), ("closed", ["after"])):
            async with tail(await bob.room(name)) as bob_reader:
                await client.call("send", file=str(jay), room=name, texts=["after"])
                assert await bob_reader.wait_for(2) == ["before", "after"]
                assert bob_reader.rejected == []
            result = await client.call("read", file=str(jay), room=name, count=len(expected))
            assert ([item["text"] for item in result["messages"]], result["rejected"]) == (expected, [])


async def test_computes_the_same_state_from_all_record_types(
    client: JsClient, endpoint: BusEndpoint, jay: Path
) -> None:
    await endpoint.bootstrap("bob", "cyd", "dan")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        await join(client, ada, jay)
        async with endpoint.connect_as("dan") as dan:
            orphan = await dan.create_room("orphan")
            for handle in ("jay", "bob", "cyd"):
                await orphan.add(handle)
        await bob.accept("orphan")
        assert await client.call("accept", file=str(jay), id=orphan.id) == {"name": "orphan"}
        withdrawn = await ada.admin.invite_user("admin", handle="eve")
        await ada.admin.withdraw_invite(withdrawn.id)
        await ada.admin.set_role("bob", "admin")
        await ada.admin.revoke_user("dan")
        await bob.users()
        await (await bob.room("orphan")).set_role("bob", "owner")
        room = await ada.create_room("öps")
        for handle in ("jay", "bob", "cyd"):
            await room.add(handle, "reader")
        await room.set_role("cyd", "member")
        await room.set_retention(max_age=3600, max_bytes=None)
        await room.rotate()
        await room.leave("bob")
        plans = await bob.create_room("plans", "since-join")
        await plans.add("jay")
        await plans.archive()
        result = await client.call("show", file=str(jay))
        await bob.users()
        users = directory_of(bob).users.values()
        assert result["users"] == {
            item.user: {"handle": item.handle, "role": item.role, "active": item.handle != "dan"} for item in users
        }
        states = [state_of(await bob.room(name)) for name in ("öps", "plans", "orphan")]
        assert result["rooms"] == {
            state.name: {
                "history": state.history,
                "archived": state.archived > 0,
                "roles": state.roles,
                "epoch": state.epoch.number,
                "holders": sorted(state.holders()),
            }
            for state in states
        }


@pytest.mark.slow
async def test_reads_members_who_link_and_revoke_devices(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap("bob")
    phone, tablet, old_code = identity("phone of bob"), identity("tablet of bob"), new_recovery_code()
    async with endpoint.connect_as("ada") as ada:
        await join(client, ada, jay)
        room = await ada.create_room("ops")
        for handle in ("bob", "jay"):
            await room.add(handle)
        async with endpoint.connect_as("bob") as bob:
            await (await bob.room("ops")).send("stolen later")
            await bob.devices.add("phone", phone)
            await bob.devices.add("tablet", tablet)
            await bob.devices.set_recovery_code(old_code)
        async with connect(endpoint.url, phone) as on_phone:
            await (await on_phone.room("ops")).send("linked")
            await on_phone.devices.revoke(bob.devices.current.name, keep=["tablet"])
            await on_phone.devices.set_recovery_code(new_recovery_code(), current=old_code)
            await (await on_phone.room("ops")).send("revoked")
        await ada.devices.lock("bob", keep=["tablet"])
        async with connect(endpoint.url, tablet) as on_tablet:  # this replaces the user key, but no room key
            await client.call("send", file=str(jay), room="ops", texts=["rekeyed"])
            history = [(item.handle, item.text) for item in await (await on_tablet.room("ops")).history()]
        result = await client.call("read", file=str(jay), room="ops", count=4)
        assert history == [("bob", "stolen later"), ("bob", "linked"), ("bob", "revoked"), ("jay", "rekeyed")]
        assert ([(item["handle"], item["text"]) for item in result["messages"]], result["rejected"]) == (history, [])


@pytest.mark.slow
async def test_works_as_a_linked_device(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap("bob")
    phone, tablet = identity("phone of bob"), identity("tablet of bob")
    async with endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops", "since-join")  # so that each epoch needs its own user key
        await room.add("bob")
        await room.send("one")
        async with endpoint.connect_as("bob") as bob:
            await bob.devices.add("phone", phone)
        async with connect(endpoint.url, phone) as on_phone:
            await on_phone.devices.revoke(bob.devices.current.name)
            await (await on_phone.room("ops")).send("two")
            token = await on_phone.devices.invite("script")
            digits = (await client.call("request", file=str(jay), token=token.text))["digits"]
            assert (await client.call("show", file=str(jay)))["rejected"] == "unknown-user"
            await on_phone.devices.approve(token, "script", digits)
            assert await client.call("linked", file=str(jay), token=token.text) == {"user": bob.user_id}
            await on_phone.devices.add("tablet", tablet)
        assert "rejected" not in await client.call("revoke", file=str(jay), keep=["tablet"])
        await client.call("send", file=str(jay), room="ops", texts=["three"])
        put = await client.call("put", file=str(jay), room="ops", name="notes", data=b64u(b"four"))
        assert (await room.get_blob(put["id"], jay.with_name("notes"))).handle == "bob"

        expected = [("ada", "one"), ("bob", "two"), ("bob", "three")]
        result = await client.call("read", file=str(jay), room="ops", count=3)
        assert ([(item["handle"], item["text"]) for item in result["messages"]], result["rejected"]) == (expected, [])
        async with connect(endpoint.url, tablet) as on_tablet:
            assert [(item.handle, item.text) for item in await (await on_tablet.room("ops")).history()] == expected
            await on_tablet.devices.revoke("script")
        assert (await client.call("show", file=str(jay)))["rejected"] == "unknown-user"


@pytest.mark.slow
async def test_detects_missing_and_reordered_frames(client: JsClient, tmp_path: Path, jay: Path) -> None:
    async with run_bus(tmp_path / "bus") as endpoint, AsyncExitStack() as stack:
        await endpoint.bootstrap()
        ada = await stack.enter_async_context(endpoint.connect_as("ada"))
        await join(client, ada, jay)
        room = await ada.create_room("ops")
        await room.add("jay")
        seal = await new_sealer(ada, room).prepare()
        frames = [seal([f"m{number}".encode()]).data for number in range(7)]
        for number in (0, 2, 1, 4, 3, 6, 2):
            await inject_frame(endpoint.node, room.id, ada.user_id, frames[number])
        result = await client.call("read", file=str(jay), room="ops", count=10)
        assert [item["text"] for item in result["messages"]] == ["m0", "m2", "m4", "m6"]
        assert result["rejected"] == ["frame-missing", "frame-reordered"] * 2 + ["frame-missing", "frame-replayed"]


@pytest.mark.slow
async def test_hides_deleted_messages(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await join(client, ada, jay)
        room = await ada.create_room("ops")
        await room.add("jay")
        await room.send("erased")
        await asyncio.gather(room.send_nowait("hidden"), room.send_nowait("kept"))
        erased, hidden, _ = await room.history()
        assert (await erased.delete(), await hidden.delete()) == (0, 1)
        result = await client.call("read", file=str(jay), room="ops", count=1)
        assert ([item["text"] for item in result["messages"]], result["rejected"]) == (["kept"], [])


@pytest.mark.slow
async def test_resumes_after_a_restore(client: JsClient, tmp_path: Path, jay: Path) -> None:
    config = node_options(tmp_path / "bus")
    endpoint = BusEndpoint(f"http://127.0.0.1:{config.http_port}", config.data_dir)
    async with open_node(config):
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            await join(client, ada, jay)
            room = await ada.create_room("ops")
            await room.add("jay")
            await room.send("backed up")
            await ada.admin.backup(tmp_path / "backup")
            lost = await room.send("lost")
    await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    await asyncio.sleep(2)  # the rest of the cooldown
    async with open_node(replace(config, data_dir=tmp_path / "restored")):
        (number,) = (await client.call("send", file=str(jay), room="ops", texts=["new"]))["numbers"]
        result = await client.call("read", file=str(jay), room="ops", count=2, after=lost.sequence)
        async with endpoint.connect_as("ada") as ada:
            (new,) = await (await ada.room("ops")).history(1)
        assert result["messages"] == [{"id": new.id, "handle": "jay", "text": "new", "number": number}]
        assert result["rejected"] == ["frame-missing"]
        result = await client.call("read", file=str(jay), room="ops", count=2)
        assert [message["number"] for message in result["messages"]] == [1, number]
        assert result["rejected"] == []


async def test_exchanges_blobs(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await join(client, ada, jay)
        room = await ada.create_room("ops")
        await room.add("jay")
        for size in (0, 200_000):
            js_data, python_data, target = os.urandom(size), os.urandom(size), jay.with_name(f"{size}")
            put = await client.call("put", file=str(jay), room="ops", name=f"theirs-{size}", data=b64u(js_data))
            blob = await room.get_blob(put["id"], target)
            assert (blob.name, blob.handle, target.read_bytes()) == (f"theirs-{size}", "jay", js_data)
            await room.put_blob(BytesIO(python_data), f"ours-{size}")
            received = await client.call("get", file=str(jay), room="ops", name=f"ours-{size}")
            assert received == {"handle": "ada", "data": b64u(python_data)}


async def test_invite_is_single_use_and_bound_to_its_bus(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        invite = await ada.admin.invite_user()
        foreign_token = f"unibus1.{b64u(bytes(32) + read_token(invite.text).key.seed)}.{invite.text.rpartition('.')[2]}"
        for token, rejection in ((foreign_token, "wrong-bus"), (invite.text, None), (invite.text, "invite-used")):
            result = await client.call("join", file=str(jay), token=token, handle="jay")
            assert result.get("rejected") == rejection


@pytest.mark.slow
async def test_detects_rolled_back_and_forked_logs(client: JsClient, endpoint: BusEndpoint, jay: Path) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await join(client, ada, jay)
        state = json.loads(jay.read_text())  # noqa: ASYNC240 - a small file
        for sequence, rejection in ((99, "log-rolled-back"), (2, "log-forked")):
            forged_heads = {"directory": {"seq": sequence, "hash": b64u(bytes(32))}}
            jay.write_text(json.dumps(state | {"heads": forged_heads}))  # noqa: ASYNC240  # as above
            assert (await client.call("show", file=str(jay)))["rejected"] == rejection


async def test_stock_client_reads_and_writes_frames(
    node: str, client: JsClient, daemon: Daemon, endpoint: BusEndpoint, jay: Path
) -> None:
    await endpoint.bootstrap("bob")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        await join(client, ada, jay)
        room, other_room = await ada.create_room("ops"), await ada.create_room("closed")
        for handle in ("bob", "jay"):
            await room.add(handle)
        await room.send("hello")
        forbidden = [
            f"room.{room.id}.msg.{user('ada')}",
            f"room.{other_room.id}.msg.{user('bob')}",
            f"ctl.{user('ada')}.deliver",
            "$JS.API.INFO",
        ]
        login = identity("bob").nats_login(bob.id, user("bob"))
        arguments = {
            "server": f"127.0.0.1:{daemon.nats_port}",
            "seed": login.seed,
            "certificate": login.token(),
            "user": user("bob"),
            "room": room.id,
            "frame": b64u(bytes(300)),
            "forbidden": forbidden,
        }
        status, stdout = await run(node, "raw.js", stdin=json.dumps(arguments).encode())
        assert status == 0
        result = json.loads(stdout)
        assert unb64u(result.pop("first"))[5:37] == nkeys.decode_public(device("ada").nkey)
        opened = {"after": 0, "log": state_of(room).head.sequence}
        assert result == {"opened": opened, "stored": [2, 3], "rejected": forbidden}
        await room.send("again")
        async with tail(await bob.room("ops")) as bob_reader:
            assert await bob_reader.wait_for(2) == ["hello", "again"]
            rejected = [rejection.error.code for rejection in bob_reader.rejected]
        assert rejected == ["frame-invalid", "frame-invalid"]
        js_data = await client.call("read", file=str(jay), room="ops", count=4)
        assert ([item["text"] for item in js_data["messages"]], js_data["rejected"]) == (["hello", "again"], rejected)
