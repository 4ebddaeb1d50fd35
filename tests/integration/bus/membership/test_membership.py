"""Invites, roles, handles, leaving, archiving and the audit log on a real node."""

import asyncio
import re
from pathlib import Path
from unittest.mock import patch

import aiohttp
import nats.aio.client
import nats.errors
import pytest

from tests.support.builders import MOVE_ACTIONS, first_identity, identity, user
from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, BusEndpoint, join_bus, tail
from tests.support.internals import context_of, directory_of, state_of
from unibus import connect
from unibus._errors import InviteExpiredError, InviteRevokedError, InviteUnknownError, InviteUsedError, WrongBusError
from unibus.crypto.encoding import b64u
from unibus.crypto.invites import DecodedToken, InviteToken, read_token
from unibus.errors import ConstraintError, ForbiddenError, InvalidInputError, NotFoundError, UnibusError
from unibus.server.daemon.node import Node


async def test_invite_is_single_use(endpoint: BusEndpoint, tmp_path: Path) -> None:
    await endpoint.bootstrap()
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        token = read_token((await ada.admin.invite_user()).text)
        assert await join_bus(token, first_identity("zoe"), "zoe", state=tmp_path / "zoe.state") == "zoe"
        with pytest.raises(InviteUsedError, match="someone else has used this invite"):
            await join_bus(token, identity("eve"), "eve")
        with pytest.raises(InviteUsedError):
            await join_bus(token, identity("ada"), "ada")
        assert await join_bus(token, first_identity("zoe"), "zoe", state=tmp_path / "zoe.state") == "zoe"
        async with connect(endpoint.url, first_identity("zoe"), state=tmp_path / "zoe.state") as zoe:
            assert [entry.handle for entry in await zoe.users()] == ["ada", "zoe"]
            assert directory_of(zoe).invites[token.key.public].used_by == user("zoe")
    assert b64u(token.key.seed).encode() not in endpoint.bytes_on_disk()


async def test_unusable_invites_raise_distinct_errors(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        with pytest.raises(ForbiddenError):
            await bob.admin.invite_user()

        async def assert_rejected(token: InviteToken, error: type[UnibusError], handle: str | None = "zoe") -> None:
            with pytest.raises(error):
                await join_bus(token, first_identity("zoe"), handle)

        withdrawn = await ada.admin.invite_user()
        await ada.admin.withdraw_invite(withdrawn.id)
        await assert_rejected(withdrawn, InviteRevokedError)
        # Date the record first. If a new second began after the expiry was computed, the record would be invalid.
        writer = context_of(ada).writer
        with patch.object(writer, "signer", return_value=writer.signer()):
            expired = await ada.admin.invite_user(ttl=1)
        await asyncio.sleep(2.1)
        await assert_rejected(expired, InviteExpiredError)
        await assert_rejected(DecodedToken(ada.id, identity("eve").signing, endpoint.url), InviteUnknownError)
        valid_invite = await ada.admin.invite_user()
        await assert_rejected(
            DecodedToken(b64u(bytes(32)), read_token(valid_invite.text).key, endpoint.url), WrongBusError
        )
        await assert_rejected(valid_invite, ConstraintError, "bob")
        await assert_rejected(valid_invite, InvalidInputError, None)
        named_invite = await ada.admin.invite_user(handle="zoe", role="admin")
        with pytest.raises(InvalidInputError, match="for the handle zoe, not zed: omit --handle"):
            await join_bus(named_invite, first_identity("zoe"), "zed")
        assert await join_bus(named_invite, first_identity("zoe"), None) == "zoe"
        with pytest.raises(InvalidInputError, match="already joined as zoe, not zed"):
            await join_bus(named_invite, first_identity("zoe"), "zed")
        assert (await context_of(ada).replica.sync_directory()).is_admin(user("zoe"))


async def test_demoting_an_admin_revokes_their_invites(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        await ada.admin.set_role("bob", "admin")
        await context_of(bob).replica.sync_directory()
        token = await bob.admin.invite_user()
        await ada.admin.set_role("bob", "member")
        with pytest.raises(InviteRevokedError):
            await join_bus(token, first_identity("zoe"), "zoe")


async def test_roles_change(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        with pytest.raises(ConstraintError, match="last admin"):
            await ada.admin.set_role("ada", "member")
        with pytest.raises(ForbiddenError):
            await bob.admin.set_role("cyd", "admin")


async def test_room_role_changes_apply_immediately(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob", "reader")
        bob_room = await bob.room("ops")
        async with tail(bob_room) as bob_reader:
            await room.send("one")
            assert await bob_reader.wait_for(1) == ["one"]
            with pytest.raises(ForbiddenError, match="reader"):
                await bob_room.send("may i")
            await room.set_role("bob", "member")
            await bob_room.send("now i may")
            connection = await context_of(bob).connections.acquire(room.id)
            await room.set_role("bob", "reader")
            await asyncio.wait_for(connection.closed.wait(), 5)
            with pytest.raises(ForbiddenError, match="reader"):
                await bob_room.send("still?")
            await room.send("two")
            assert await bob_reader.wait_for(3) == ["one", "now i may", "two"]


async def test_leaving_rotates_the_key_before_the_next_message(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("cyd") as cyd,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("cyd")
        bob_room, cyd_room = await bob.room("ops"), await cyd.room("ops")
        await cyd_room.leave()
        with pytest.raises(NotFoundError):
            await cyd_room.send("goodbye")
        await bob_room.send("cyd has left")
        assert state_of(bob_room).epoch.number == 2
        assert state_of(bob_room).holders() == {user("ada"), user("bob")}
        async with tail(room) as ada_reader:
            assert await ada_reader.wait_for(1) == ["cyd has left"]
            assert ada_reader.rejected == []
        for attempt in (room.leave(), room.remove("ada")):
            with pytest.raises(ConstraintError, match="successor"):
                await attempt
        await room.leave("bob")
        await context_of(bob).replica.sync_room(room.id)
        assert bob_room.members == {"bob": "owner"}


async def test_member_can_take_over_from_a_revoked_owner(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd", "dan")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("cyd") as cyd,
    ):
        room = await bob.create_room("ops")
        await room.add("cyd")
        await room.add("dan", "reader")
        async with endpoint.connect_as("dan") as dan:
            await dan.accept("ops")
        cyd_room = await cyd.accept("ops")
        with pytest.raises(ForbiddenError):
            await cyd_room.set_role("cyd", "owner")
        await ada.admin.revoke_user("bob")
        await context_of(cyd).replica.sync_directory()
        with pytest.raises(ForbiddenError):
            await cyd_room.set_role("dan", "member")
        await cyd_room.set_role("cyd", "owner")
        await cyd_room.remove("dan")
        assert cyd_room.members == {"cyd": "owner"}


async def test_archived_room_is_read_only(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        bob_room = await bob.room("ops")
        await bob_room.send("before")
        connection = await context_of(bob).connections.acquire(room.id)
        await room.archive()
        await asyncio.wait_for(connection.closed.wait(), 5)
        for archived_room in (room, bob_room):
            with pytest.raises(ForbiddenError, match="archived"):
                await archived_room.send("after")
            with pytest.raises(ConstraintError, match="archived"):
                await archived_room.rotate()
        async with tail(bob_room) as bob_reader:
            assert await bob_reader.wait_for(1) == ["before"]


async def test_retention_is_enforced(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        for number in range(4):
            await room.send(f"{number}" * 30_000)
        with pytest.raises(ForbiddenError):
            await (await bob.room("ops")).set_retention(max_age=None, max_bytes=70_000)
        await room.set_retention(max_age=None, max_bytes=70_000)
        async with tail(await bob.room("ops")) as bob_reader:
            assert [text[0] for text in await bob_reader.wait_for(2)] == ["2", "3"]


async def test_audit_log_records_actor_action_origin_and_outcome(server: Node, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        with pytest.raises(ForbiddenError):
            await bob.admin.revoke_user("ada")
        with pytest.raises(NotFoundError):
            await context_of(bob).replica.sync_room(room.id)
        with pytest.raises(ForbiddenError):
            await context_of(bob).api.get_audit_log(0, 0)
        long_poll = asyncio.create_task(context_of(ada).api.get_audit_log((await _flush_audit_log(server)), 20))
        await room.rotate()
        assert [entry.action for entry in (await long_poll).entries] == ["room.rotate"]
        audit_log = (await context_of(ada).api.get_audit_log(0, 0)).entries
    entries = [(entry.actor, entry.action, entry.outcome, entry.details.get("code")) for entry in audit_log]
    assert entries == [
        (user("ada"), "bus.create", "ok", None),
        *((user("ada"), action, "ok", None) for action in MOVE_ACTIONS),
        (user("ada"), "user.admit", "ok", None),
        *((user("bob"), action, "ok", None) for action in MOVE_ACTIONS),
        (user("ada"), "room.create", "ok", None),
        (user("bob"), "user.revoke", "rejected", "forbidden"),
        (user("bob"), "GET /v1/rooms/{room}/records", "rejected", "not-found"),
        (user("bob"), "GET /v1/audit", "rejected", "forbidden"),
        (user("ada"), "room.rotate", "ok", None),
    ]
    assert [entry.number for entry in audit_log] == list(range(1, 8 + 2 * len(MOVE_ACTIONS)))
    assert {entry.origin for entry in audit_log} == {"127.0.0.1"}


async def _flush_audit_log(node: Node) -> int:
    """Write pending audit entries and return the number of the last one."""
    await node.state.audit.close()
    return len(await node.state.audit.read(0, 1000))


async def test_logs_contain_no_secrets_or_messages(node: RunningBus) -> None:
    daemon = await node.launch()
    bootstrap_token = node.token
    await node.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        invite = await ada.admin.invite_user()
        await join_bus(invite, first_identity("zoe"), "zoe")
        await room.send("the quick brown fox")
        keys = [await context_of(ada).keyring.get_key(state_of(room), number) for number in state_of(room).epochs]
        async with tail(await bob.room("ops")) as bob_reader:
            await bob_reader.wait_for(1)
        audit_log = "\n".join(
            entry.model_dump_json() for entry in (await context_of(ada).api.get_audit_log(0, 0)).entries
        )
    await daemon.stop()
    log_text = audit_log + "\n".join(map(str, daemon.log))
    assert room.id in log_text  # control: the search finds non-secret values
    secrets = [
        bootstrap_token,
        invite.text,
        b64u(read_token(invite.text).key.seed),
        "quick brown",
        *(b64u(key) for key in keys),
    ]
    secrets += [identity(name).seed for name in ("ada", "bob", "zoe")]
    assert [secret for secret in secrets if secret in log_text] == []


async def test_rejected_nats_connection_is_audited_and_counted(server: Node, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.send("counted")
        login = first_identity("eve").nats_login(ada.id, user("eve"))
        unknown_client = nats.aio.client.Client()
        with pytest.raises(nats.errors.Error):
            await unknown_client.connect(
                f"nats://127.0.0.1:{server.broker.client_port}",
                nkeys_seed_str=login.seed,
                token=login.token(),
                allow_reconnect=False,
                max_reconnect_attempts=1,
            )
        await asyncio.wait_for(unknown_client.close(), 5)  # a failed connect leaves its socket open
        await _flush_audit_log(server)
        last = (await context_of(ada).api.get_audit_log(0, 0)).entries[-1]
        assert (last.action, last.outcome, last.actor) == ("bus.connect", "rejected", user("eve"))
        assert last.details["code"] == "unknown-user"
        with pytest.raises(ForbiddenError):
            await context_of(bob).api.get_audit_log(0, 0)
        async with aiohttp.ClientSession() as session, session.get(f"{endpoint.url}/metrics") as response:
            metrics = await response.text()
    for line in (
        'unibus_broker_auth_total{outcome="unknown-user"} 1.0',
        'unibus_broker_auth_total{outcome="ok"} 1.0',
        'unibus_http_auth_total{outcome="forbidden"} 1.0',
        'unibus_http_requests_total{route="/v1/audit",status="403"} 1.0',
        "unibus_users 2.0",
        "unibus_broker_up 1.0",
        "unibus_broker_restarts_total 0.0",
    ):
        assert line in metrics.splitlines()
    assert user("ada") not in metrics
    assert room.id not in metrics
    assert {"unibus_rooms", "unibus_records", "unibus_blob_bytes", "unibus_event_loop_lag_seconds"} <= {
        line.split()[0] for line in metrics.splitlines()
    }


async def test_unverified_signatures_are_not_counted_as_authenticated(endpoint: BusEndpoint) -> None:
    await BusEndpoint(endpoint.url, endpoint.data_dir, single_device=True).bootstrap()  # which signs no request
    async with aiohttp.ClientSession(headers={"Signature": "made up"}) as session:
        for path, status in (("/livez", 200), ("/v1/nothing", 404), ("/v1/rooms", 401)):
            async with session.get(endpoint.url + path) as response:
                assert response.status == status
        async with session.get(f"{endpoint.url}/metrics") as response:
            metrics = re.findall(
                r'^unibus_http_auth_total{outcome="([^"]+)"} ([0-9.]+)', await response.text(), re.MULTILINE
            )
    assert dict(metrics) == {"signature-missing": "1.0"}


async def test_loser_of_a_race_fetches_once_before_it_tries_again(
    endpoint: BusEndpoint, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The winner fetches twice between two changes. With as many, the loser could stay behind it until the timeout."""
    await endpoint.bootstrap()
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as loser, endpoint.connect_as("ada") as winner:
        api, requests = context_of(loser).api, list[str]()
        get_records, append = api.get_records, api.append

        async def counted_fetch(log: str, after: int, min_sequence: int = 0) -> object:
            requests.append("fetch")
            return await get_records(log, after, min_sequence)

        async def late_append(log: str, record: bytes, sealed: dict[str, bytes]) -> object:
            if "append" not in requests:
                await winner.admin.invite_user()
            requests.append("append")
            return await append(log, record, sealed)

        monkeypatch.setattr(api, "get_records", counted_fetch)
        monkeypatch.setattr(api, "append", late_append)
        await loser.admin.add_user("zoe", identity("zoe").card())
        assert requests[requests.index("append") :] == ["append", "fetch", "append", "fetch"]
