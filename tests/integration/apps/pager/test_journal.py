"""A thief with an administrator's browser or a phone attacks the security journal."""

import asyncio
import errno
import time
from typing import Any
from unittest.mock import Mock, patch

import pytest
from aiohttp import ClientSession

from tests.integration.apps.ui.test_server import Site, attempt, enter, site
from tests.support.push_service import Subscriber
from tests.support.ui import call, wait_phase
from unibus._machine.profile_files import ProfileFile
from unibus.apps._sources.tokens import open_tokens
from unibus.apps.pager.phones.journal import MAX_DAILY_ENTRIES
from unibus.profiles import load_profile

__all__ = ["site"]
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.changes_bus]


async def find_room(site: Site, name: str = "alerts") -> str:
    rooms = (await wait_phase(site.owner, "ready"))["rooms"]
    return next(str(room["id"]) for room in rooms if room["name"] == name)


async def read_texts(browser: ClientSession, path: str = "journal") -> list[str]:
    return [entry["text"] for entry in await call(browser, path)]


async def subscribe_anywhere(site: Site, browser: ClientSession) -> Subscriber:
    """Like `subscribe`, whichever rooms other tests have muted."""
    subscriber = site.service.subscribe((await call(browser, "session"))["push_key"])
    await call(browser, "subscribe", **subscriber.to_json())
    await subscriber.receive()
    return subscriber


async def receive(subscriber: Subscriber) -> Any:
    """Wait for the next push from the journal."""
    while True:
        notification = await subscriber.receive()
        if notification["navigate"].endswith("#/journal"):
            return notification


async def test_eight_sources_and_an_invite_make_one_sound(site: Site) -> None:
    alerts = await find_room(site)
    subscriber = await subscribe_anywhere(site, await site.add_phone(site.owner, "bedside"))
    pushes = []
    for number in range(8):
        await call(site.owner, "sources", name=f"job{number}", room=alerts, kind="cron", period=3600)
        pushes.append(await receive(subscriber))
    await site.invite(site.owner, "partner")
    pushes.append(await receive(subscriber))
    (audible,) = (push for push in pushes if not push["silent"])
    assert audible["title"] == "First browser invited partner to alerts"
    assert "the command that signs First browser out" in audible["body"]
    assert len({push["tag"] for push in pushes}) == 2


async def test_every_way_to_silence_a_check_is_audible(site: Site) -> None:
    chat, jobs = [await call(site.owner, "rooms", name=name) for name in ("chat", "jobs")]
    await call(site.owner, "sources", name="backup", room=jobs, kind="cron", period=3600, add_gateway=True)
    own_room = await find_room(site, "gateway-heartbeat")
    actions: list[tuple[str, dict[str, object], str]] = [
        (f"rooms/{chat}/notifications/set_level", {"level": "none"}, "silent"),
        (f"rooms/{jobs}/notifications/set_level", {"level": "none"}, "audible"),
        (f"rooms/{jobs}/notifications/snooze", {"seconds": 3600}, "audible"),
        (f"rooms/{own_room}/notifications/set_level", {"level": "none"}, "audible"),
        ("sources/pause", {"name": "backup", "seconds": 60}, "audible"),
        ("sources/resume", {"name": "backup"}, "silent"),
        ("sources/expect", {"name": "backup", "period": 86400}, "audible"),
        (f"rooms/{jobs}/set_role", {"handle": "gateway", "role": "reader"}, "audible"),
        (f"rooms/{jobs}/remove", {"handle": "gateway"}, "audible"),
        (f"rooms/{jobs}/archive", {"body": None}, "audible"),
        ("sources/revoke", {"name": "backup"}, "audible"),
    ]
    for path, body, level in actions:
        before = len(await call(site.owner, "journal"))
        await call(site.owner, path, **body)
        assert [entry["level"] for entry in (await call(site.owner, "journal"))[before:]] == [level], path


async def test_flood_hides_nothing_and_blocks_neither_the_owner_nor_a_revocation(site: Site) -> None:
    alerts = await find_room(site)
    lodger = await site.host(site.owner, "lodger")
    thief = await site.pair_administrator("flooder")
    await site.add_phone(site.owner, "spare")
    await call(thief, "sources", name="wiretap", room=alerts, kind="ntfy-app")
    flood = [
        attempt(thief, "preferences/set_verified", fingerprint=str(number), verified=True)
        for number in range(MAX_DAILY_ENTRIES + 20)
    ]
    await asyncio.gather(*flood)
    news = [text for text in await read_texts(site.owner, "announcements") if text.startswith("flooder ")]
    assert len(news) == MAX_DAILY_ENTRIES
    assert news[1] == "flooder created the source wiretap, which reads alerts"

    refused: dict[str, dict[str, object]] = {
        "invites": {"role": "member", "ttl": 60},
        "phones/pair": {"name": "fresh"},
        f"rooms/{alerts}/notifications/set_level": {"level": "none"},
        "hosted/reset": {"handle": "lodger"},
    }
    for path, body in refused.items():
        assert "changes in a day" in (await attempt(thief, path, **body))[1]["message"]
    assert (await attempt(lodger, "session"))[0] == 401, "a refused reset still signs out"

    await call(site.owner, "invites", role="member", ttl=60)
    await call(thief, f"rooms/{alerts}/notifications/set_level", level="all")
    await call(thief, "phones/unpair", name="spare")
    await call(thief, "sources/revoke", name="wiretap")
    await call(thief, f"rooms/{alerts}/remove", handle="lodger")
    for _ in range(3):
        await attempt(thief, "directory/revoke_user", handle="lodger")
    assert (await read_texts(site.owner))[-4:] == [
        "flooder signed out spare",
        "flooder revoked the source wiretap",
        "flooder removed lodger from alerts",
        "flooder revoked lodger",
    ]


async def test_redirected_pushes_warn_the_old_device_and_the_others(site: Site) -> None:
    phone = await site.add_phone(site.owner, "cloned")
    witness = await subscribe_anywhere(site, await site.add_phone(site.owner, "witness"))
    original = await subscribe_anywhere(site, phone)
    await subscribe_anywhere(site, await site.ui.browser(phone.headers["Cookie"]))
    assert (await receive(original))["title"] == "Alerts no longer arrive here"
    push = await receive(witness)
    assert push["title"].startswith("cloned redirected its notifications")
    assert (push["silent"], push["body"]) == (False, "If that was not you, open this and sign cloned out.")


async def test_browser_at_its_limit_renews_its_subscription(site: Site) -> None:
    phone = await site.add_phone(site.owner, "busy")
    with patch("unibus.apps.pager.phones.journal.MAX_DAILY_ENTRIES", 1):
        subscribers = [await subscribe_anywhere(site, phone) for _ in range(3)]
    assert (await call(phone, "session"))["endpoint"] == subscribers[2].to_json()["endpoint"]
    assert (await receive(subscribers[1]))["title"] == "Alerts no longer arrive here"
    assert (await read_texts(phone))[-2:] == ["busy turned on notifications", "busy redirected its notifications"]


async def test_reading_concerns_one_browser_and_no_later_entry(site: Site) -> None:
    thief = await site.add_phone(site.owner, "reader")
    await call(site.owner, "announcements/dismiss", last="an id that does not exist yet")
    await site.add_phone(site.owner, "accomplice")
    (entry,) = await call(thief, "announcements")
    await call(thief, "announcements/dismiss", last=entry["id"])
    assert await call(thief, "announcements") == []
    assert entry in await call(thief, "journal")
    for reader in (site.owner, site.ui.local):
        assert entry in await call(reader, "announcements")


async def test_review_starts_at_the_loss_and_follows_paired_browsers(site: Site) -> None:
    alerts = await find_room(site)
    laptop = await site.pair_administrator("lost")
    await site.add_phone(laptop, "own phone")
    await call(laptop, "sources", name="own source", room=alerts, kind="curl")
    lost_at = time.time()
    spy = await site.add_phone(laptop, "spy")
    await call(spy, f"rooms/{alerts}/notifications/set_level", level="mentions")
    key = (await call(site.owner, "phones/unpair", name="lost"))["id"]
    activity = await call(site.owner, f"phones/activity?id={key}&since={lost_at}")
    assert [entry["text"] for entry in activity["entries"]] == [
        "lost got a pairing code for spy",
        "spy signed in as you, with a code from lost",
        "spy muted alerts, except for mentions and urgent alerts",
    ]
    assert [item["name"] for item in activity["leftovers"]] == ["spy"]
    assert (await attempt(spy, "phones/review", id=key, revoke=[]))[0] == 404
    for _ in range(3):
        await call(site.owner, "phones/review", id=key, revoke=[])
    assert (await read_texts(site.owner)).count("First browser reviewed what lost had let in") == 1


async def test_hosted_user_has_a_journal_of_their_own(site: Site) -> None:
    uncle = await site.host(site.owner, "uncle")
    async with uncle.post("/api/browsers/add") as response:
        await enter(site.ui, "pair?confirm", await response.json())
    owner_id = (await call(site.owner, "journal"))[0]["browser_id"]
    assert await call(uncle, f"phones/activity?id={owner_id}") == {"entries": [], "leftovers": []}
    assert await read_texts(uncle) == [
        "Browser 1 got a pairing code for Browser 2",
        "Browser 2 signed in as you, with a code from Browser 1",
    ]
    assert "Browser 2" not in str(await read_texts(site.owner))


async def test_full_disk_stops_a_thief_but_no_sign_out(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    thief = await site.pair_administrator("filler")
    await call(thief, "sources", name="planted", room=await find_room(site), kind="curl")
    with (
        patch("unibus._util.versions.replace", side_effect=OSError(errno.ENOSPC, "No space left on device")),
        patch("shutil.disk_usage", return_value=Mock(free=0)),
    ):
        assert "free disk space" in (await attempt(thief, "invites", role="member", ttl=60, handle="x"))[1]["message"]
        key = (await call(site.owner, "phones/unpair", name="filler"))["id"]
        assert await call(site.owner, "phones/review", id=key, revoke=[{"kind": "token", "id": "planted"}]) == []
    assert (await attempt(thief, "session"))[0] == 401
    assert "x" not in [invite["handle"] for invite in await call(site.owner, "invites")]
    assert "planted" not in [token.name for token in open_tokens(load_profile("gateway")).list()]
    assert "First browser signed out filler" in caplog.text


async def test_damaged_journal_stops_a_thief_but_no_sign_out(site: Site) -> None:
    thief = await site.pair_administrator("lucky")
    phone = await site.add_phone(site.owner, "renewed")
    path = ProfileFile.UI_JOURNAL.beside(site.server.profile.state_path)
    content = path.read_bytes()
    path.write_text("{")
    try:
        assert "damaged" in (await attempt(thief, "invites", role="member", ttl=60))[1]["message"]
        await call(site.owner, "phones/unpair", name="lucky")
        assert "lucky" not in str(await call(site.owner, "phones"))
        await subscribe_anywhere(site, phone)
        assert (await call(phone, "session"))["endpoint"]
    finally:
        path.write_bytes(content)
