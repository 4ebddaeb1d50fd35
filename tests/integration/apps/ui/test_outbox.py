"""The outbox and the drafts that `unibus ui` keeps for its local page."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import pytest_asyncio
from aiohttp import ClientSession

from tests.support.bus import RunningBus, run_bus
from tests.support.polling import eventually
from tests.support.ui import account_of, call, session_for, wait_phase
from unibus._machine.profile_files import ProfileFile, list_for_backup
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.outbox import OutboxEntry
from unibus.apps.ui.session.unsent import UnsentStore

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[RunningBus]:
    async with run_bus(tmp_path_factory.mktemp("outbox") / "data", users=["ada", "bob", "carol", "dave"]) as node:
        yield node


@asynccontextmanager
async def launch(account: Account) -> AsyncIterator[ClientSession]:
    async with serve_ui(account) as link, session_for(link) as http:
        await wait_phase(http, "ready")
        yield http


def list_files(account: Account) -> list[Path]:
    return sorted(ProfileFile.UI_UNSENT.beside(account.profile.state_path).glob("*"))


async def wait_for_field(http: ClientSession, entry_id: str, field: str) -> str:
    async def read() -> str | None:
        return next((entry[field] for entry in await call(http, "outbox") if entry["id"] == entry_id), None)

    await eventually(read)
    return await read()


async def test_a_message_that_was_sent_before_a_crash_is_not_repeated(
    bus: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # As if the next launch came so much later that the client's own search does not reach the message.
    monkeypatch.setattr("unibus.client._sending.idempotency.KEY_LIFETIME", -3600)
    monkeypatch.setattr("unibus.client._sending.idempotency.RECENT_MESSAGES", 1)
    account = account_of("ada", bus.url, tmp_path)
    async with bus.connect_as("ada") as ada:
        room = await ada.create_room("crash")
        store = UnsentStore(account.profile)
        for number, name in enumerate(["sent", "waiting", "behind"]):
            entry = OutboxEntry(id=name, room=room.id, text=name, number=number, attempted=True)
            store.write(f"message-{name}", entry.model_dump_json().encode())
        store.close()
        await room.send("sent", idempotency_key="sent")
        await room.send("later")
        async with launch(account) as http:
            await wait_for_field(http, "behind", "position")
        assert [message.text for message in await room.history(9)] == ["sent", "later", "waiting", "behind"]
    assert list_files(account) == []


async def test_a_rejected_message_holds_back_only_its_room(bus: RunningBus, tmp_path: Path) -> None:
    account = account_of("bob", bus.url, tmp_path)
    async with bus.connect_as("ada") as ada:
        room, other = await ada.create_room("read-only"), await ada.create_room("other")
        await room.add("bob", "reader")
        await other.add("bob")
        async with launch(account) as http:
            for name, target in (("first", room), ("first", room), ("second", room), ("elsewhere", other)):
                await call(http, "outbox/messages", id=name, room=target.id, text=name)
            await wait_for_field(http, "first", "error")
            await wait_for_field(http, "elsewhere", "position")
        await room.set_role("bob", "member")
        async with launch(account) as http:
            entries = await call(http, "outbox")
            assert [(entry["id"], bool(entry["error"])) for entry in entries] == [("first", True), ("second", False)]
            await call(http, "outbox/retry", id="first")
            await wait_for_field(http, "second", "position")
            await call(http, "outbox/messages", id="lost", room="unknown", text="lost")
            assert await wait_for_field(http, "lost", "error") == "you are not in this room"
            await call(http, "outbox/discard", id="lost")
        assert [message.text for message in await room.history(9)] == ["first", "second"]
    assert list_files(account) == []


async def test_only_one_process_has_the_store(bus: RunningBus, tmp_path: Path) -> None:
    account = account_of("ada", bus.url, tmp_path)
    async with launch(account) as first:
        await call(first, "drafts", id="draft", room="room", text="first")
        async with launch(Account(account.profile)) as second:
            refusal = await second.post("/api/outbox/messages", json={"id": "a", "room": "room"})
            assert "another unibus ui is running" in (await refusal.json())["message"]
        async with first.post("/api/drafts", json={"id": "../escape", "room": "room", "text": "a"}) as response:
            assert response.status == 400


async def test_the_store_is_private_and_a_revocation_deletes_it(bus: RunningBus, tmp_path: Path) -> None:
    account = account_of("carol", bus.url, tmp_path)
    async with launch(account) as http, bus.connect_as("ada") as ada:
        for name in ("kept", "removed"):
            async with http.post("/api/drafts/files", params={"draft": "a", "id": name}, data=b"secret") as response:
                assert response.ok
        await call(http, "drafts", id="a", room="room", text="secret", files=[{"id": "kept", "name": "secret.txt"}])
        await call(http, "outbox/messages", id="b", room="unknown", text="secret")
        await wait_for_field(http, "b", "error")
        paths = list_files(account)
        assert [path.name for path in paths] == ["draft-a", "draft-a.kept", "message-b"]
        assert not any(b"secret" in path.read_bytes() or path.stat().st_mode & 0o077 for path in paths)
        assert set(paths).isdisjoint(list_for_backup(account.profile.state_path))

        await ada.admin.revoke_user("carol")
        await wait_phase(http, "revoked")
        assert list_files(account) == []
        assert await call(http, "outbox") == []


async def test_a_revocation_while_the_interface_is_stopped_deletes_the_store(bus: RunningBus, tmp_path: Path) -> None:
    account = account_of("dave", bus.url, tmp_path)
    async with launch(account) as http:
        await call(http, "drafts", id="a", room="room", text="secret")
    async with bus.connect_as("ada") as ada:
        await ada.admin.revoke_user("dave")
    assert list_files(account)
    async with serve_ui(account) as link, session_for(link) as http:
        await wait_phase(http, "revoked")
        assert list_files(account) == []
