"""What a thief can do with the Status page of an administrator's browser, and what its owner is told."""

from pathlib import Path

import pytest
from aiohttp import ClientSession

from tests.support.bus import run_bus
from tests.support.checks import HOURLY
from tests.support.phones import serve_phones
from tests.support.polling import eventually
from tests.support.ui import account_of, call
from unibus import Room
from unibus.admin import new_recovery_code
from unibus.apps._sources.management import LocalGateway
from unibus.apps._sources.tokens import QueueAccess, Token
from unibus.apps.pager.phones.pairing import Pairings
from unibus.apps.ui.public.access import COOKIE


async def check_wider_tokens(laptop: ClientSession, gateway: LocalGateway, own: Room, other: Room) -> None:
    """A new secret gives an administrator no access that they lack, and another room's source shows only its name."""
    gateway.tokens.add(Token(name="writer", write={"own": own.id, "other": other.id}))
    gateway.tokens.add(Token(name="reader", write={"own": own.id}, read={"other": other.id}))
    queues = [QueueAccess(room=room.name, room_id=room.id, name="mail", workers=["ada"]) for room in (own, other)]
    gateway.tokens.add(Token(name="shop", queues=queues))
    for name in ("private", "notices", "writer", "reader", "shop"):
        assert (await laptop.post("/api/sources/replace_secret", json={"name": name})).status == 403
    status = await call(laptop, "status")
    assert {source["name"] for source in status["sources"]} == {"job", "notices", "writer", "reader"}
    reads = {token["name"]: token["reads"] for token in status["management"]["other_tokens"]}
    assert reads == {"spy": ["ops"], "private": [], "reader": [], "shop": []}
    assert status["management"]["other_tokens"][-1]["queues"] == [f"{own.name}/mail"]
    assert other.id not in str(status)


async def test_a_browser_reaches_only_its_users_rooms(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("HOME", str(tmp_path))
    async with (
        run_bus(tmp_path / "data", users=["ada", "bob"]) as node,
        node.connect_as("ada") as ada,
        node.connect_as("bob") as bob,
    ):
        await ada.admin.set_role("bob", "admin")
        await ada.devices.set_recovery_code(new_recovery_code())
        ops = await ada.create_room("ops")
        private = await bob.create_room("private")
        notices = await bob.create_room("notices")
        await notices.add("ada", role="reader")
        account = account_of("ada", node.url, tmp_path)
        assert account.profile is not None
        pairings = Pairings(account.profile)
        async with serve_phones(account) as interface:
            code, _ = pairings.add("laptop", admin=True)
            async with (await interface.browser()).post("/api/pair", headers={"X-Pairing-Code": code}) as response:
                laptop = await interface.browser(f"{COOKIE}={response.cookies[COOKIE].value}")

            async def attempt(path: str, **body: object) -> int:
                async with laptop.post(f"/api/{path}", json=body) as response:
                    return response.status

            async def is_watched() -> bool:
                return bool((await call(laptop, "status"))["management"]["is_watched"])

            assert (await call(await interface.pair("phone"), "status"))["management"] is None
            assert await attempt("sources", name="job", room=ops.id, kind="curl") == 422
            assert (await call(laptop, "status"))["gateway"] == "none"
            await call(laptop, "sources", name="spy", room=ops.id, kind="ntfy-app", add_gateway=True)
            await call(laptop, "sources", name="job", room=ops.id, kind="curl")
            await call(laptop, "sources/expect", name="job", period=3600)
            assert await attempt("sources/expect", name="job", cron="61 * * * *", zone="UTC") == 400
            assert await attempt("sources/expect", name="job", grace=60) == 400
            assert await attempt("sources/pause", name="job", seconds=400 * 86400) == 400
            await call(laptop, "sources/pause", name="job", seconds=7 * 86400)
            await call(laptop, "sources/resume", name="job")
            await call(laptop, "sources/replace_secret", name="job")
            await eventually(is_watched)  # the session follows the gateway's room in the background
            own_room = await ada.room("gateway-heartbeat")
            await own_room.archive()
            assert await attempt("sources/watch_gateway") == 422
            await own_room.leave()
            assert await attempt("sources/watch_gateway") == 200
            assert set((await ada.room("gateway-heartbeat")).members) == {"ada", "gateway"}

            gateway = LocalGateway.find(ada.id)
            assert gateway is not None
            assert gateway.tokens.get("spy").handle == "ada"
            await bob.users()
            for room in (private, notices):
                await room.add("gateway")
                gateway.add(Token(name=room.name, write={room.name: room.id}), HOURLY)
                assert await attempt("sources", name="forger", room=room.id, kind="curl") == 403
                assert await attempt("sources/expect", name=room.name, period=3600) == 403
                assert await attempt("sources/pause", name=room.name, seconds=3600) == 403
                assert await attempt("sources/resume", name=room.name) == 403
                assert await attempt("sources/test", name=room.name) == 403
                assert await room.history(1) == []
            assert await attempt("sources", name="reader", room=private.id, kind="ntfy-app") == 403
            await check_wider_tokens(laptop, gateway, ops, private)
            await call(laptop, "sources/revoke", name="job")

    assert [item.text for item in pairings.journal.entries() if item.text.startswith("laptop ")][-9:] == [
        "laptop added the gateway to ops",
        "laptop created the source spy, which reads ops",
        "laptop created the source job, which sends to ops",
        "laptop set the source job to be expected every 1h",
        "laptop created a ping URL for the source job",
        "laptop paused the check of the source job for 7d",
        "laptop resumed the check of the source job",
        "laptop replaced the secret of the source job",
        "laptop revoked the source job",
    ]
    created = [entry.created.id for entry in pairings.journal.entries() if entry.created]
    assert created == ["spy", "job", "job", "job"]
