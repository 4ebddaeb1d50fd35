"""The cache of verified logs saves downloads, and changes nothing else.

The `state` fixture runs the other tests in this folder with and without it.
"""

import asyncio
import hmac
import os
import pickle
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity, user
from tests.support.devices import Machine, random_identity
from tests.support.internals import context_of, directory_of, state_of
from tests.support.world import World, forked_world
from unibus import Profile, connect
from unibus._errors import LogForkedError
from unibus._util.version import __version__, build_id
from unibus.client._config.identity_file import save_identity
from unibus.client._logs.changes import SignedChange
from unibus.client._state import log_cache
from unibus.client._state.log_cache import LogCache
from unibus.crypto.encoding import b64u
from unibus.crypto.invites import DecodedToken
from unibus.errors import UnibusError
from unibus.model.bodies import InviteCreate, RoomDelete, RoomRetention, RoomSetRole, RoomTopic
from unibus.model.records import DIRECTORY, room_log
from unibus.profiles import accept_rollback

BOB = identity("bob")


@pytest.fixture
def state(tmp_path: Path) -> Path:
    return tmp_path / "state.json"


@pytest.fixture
def cache(tmp_path: Path) -> Path:
    return tmp_path / "state.json.cache"


async def run(server: FakeControlPlane, state: Path) -> int:
    """Open the room "plans", check that the client has the server's state, and return the number of records fetched."""
    server.records_sent = 0
    async with connect(server.url, BOB, state=state) as client:
        room = state_of(await client.room("plans"))
        assert vars(directory_of(client)) == vars(server.world.directory)
        assert vars(room) == vars(server.world.rooms[room.id])
    return server.records_sent


def read_files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.iterdir()}


def count_records(world: World) -> int:
    return sum(map(len, world.logs.values()))


def add_everything(world: World, room_id: str) -> None:
    """Leave an object of every class in the states."""
    owner, phone = Machine(world, identity("mallory")), Machine(world)
    token = DecodedToken(world.bus, random_identity().signing, "http://127.0.0.1")
    owner.append(InviteCreate(invite=token.key.public, role="device", expires=owner.signer.timestamp + 60))
    request = phone.signer.request_link(token, world.directory.head, phone.card_for(owner.user))
    world.append(SignedChange(DIRECTORY, request, {}))
    world.add_users("dan")
    room = world.rooms[room_id]
    for body in (
        RoomRetention(seconds=3600),
        RoomTopic(key_epoch=room.epoch.number, ciphertext=b64u(bytes(30))),
        RoomDelete(frame="0" * 40, sender=user("bob"), session=b64u(bytes(16)), counter=0, number=1, offset=None),
        RoomSetRole(user=user("mallory"), role="owner"),
    ):
        world.append(world.signer("ada").sign_room_record(room, world.directory, body))
    world.add(room_id, "dan", by="mallory")
    assert room.invitations


async def test_only_new_records_are_fetched(server: FakeControlPlane, state: Path, cache: Path, room_id: str) -> None:
    world = server.world
    before = count_records(world)
    assert [await run(server, state), await run(server, state)] == [before, 0]
    add_everything(world, room_id)
    assert [await run(server, state), await run(server, state)] == [count_records(world) - before, 0]
    content = b"".join(read_files(cache).values())
    assert not any(secret in content for secret in (*world.keys.values(), BOB.signing.seed, BOB.card_seed))


async def test_cache_behind_the_state_file(server: FakeControlPlane, state: Path) -> None:
    async with connect(server.url, BOB, state=state) as client:
        await (await client.room("plans")).rotate()
    assert [await run(server, state), await run(server, state)] == [1, 0]


async def test_cache_ahead_of_the_state_file_is_not_used(server: FakeControlPlane, state: Path, room_id: str) -> None:
    """Only the state file says what was verified, so the server may continue differently from its heads."""
    await run(server, state)
    saved, fork = await asyncio.to_thread(state.read_bytes), server.world.fork()
    server.world.add_users("dan")
    server.world.rotate(room_id)
    await run(server, state)
    await asyncio.to_thread(state.write_bytes, saved)
    server.world = fork
    assert await run(server, state) == count_records(fork)


async def test_former_room_is_discarded(server: FakeControlPlane, state: Path, cache: Path, room_id: str) -> None:
    await run(server, state)
    server.world.remove(room_id, "bob")
    async with connect(server.url, BOB, state=state) as client:
        assert await client.rooms() == []
    assert [path.name for path in read_files(cache)] == ["directory"]


async def test_observers_get_every_record(server: FakeControlPlane, state: Path, room_id: str) -> None:
    await run(server, state)
    seen: list[bytes] = []
    async with connect(server.url, BOB, state=state) as client:
        context_of(client).replica.observers.add(lambda _, records: seen.extend(record.raw for record in records))
        await client.room("plans")
    assert seen == server.world.logs[room_log(room_id)]


def add_reader(path: Path) -> None:
    """Put another user in the place of a member, as an attacker with access to the disk would."""
    content = path.read_bytes()
    assert user("mallory").encode() in content
    path.write_bytes(content.replace(user("mallory").encode(), user("eve").encode()))


@pytest.mark.parametrize(
    "damage",
    [
        add_reader,
        Path.unlink,
        lambda path: path.write_bytes(b""),
        lambda path: path.write_bytes(path.read_bytes()[:-1]),
        lambda path: shutil.copy(path.with_name("directory"), path),
    ],
    ids=["edited", "missing", "empty", "truncated", "another log's"],
)
async def test_damaged_cache_is_rebuilt(
    server: FakeControlPlane,
    state: Path,
    cache: Path,
    room_id: str,
    damage: Callable[[Path], object],
    caplog: pytest.LogCaptureFixture,
) -> None:
    await run(server, state)
    damage(cache / f"room-{room_id}")
    assert [await run(server, state), await run(server, state)] == [len(server.world.logs[room_log(room_id)]), 0]
    assert not caplog.records


async def test_cache_of_another_device_is_not_used(server: FakeControlPlane, state: Path) -> None:
    async with connect(server.url, identity("mallory"), state=state) as client:
        await client.room("plans")
    assert await run(server, state) == count_records(server.world)


async def test_cache_of_another_version_is_not_used(
    server: FakeControlPlane, state: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await run(server, state)
    monkeypatch.setattr(log_cache, "__version__", "99")
    assert [await run(server, state), await run(server, state)] == [count_records(server.world), 0]


async def test_stolen_identity_cannot_run_code(server: FakeControlPlane, state: Path, cache: Path) -> None:
    class Exploit:
        def __reduce__(self) -> tuple[object, ...]:
            return os.mkdir, (str(cache / "executed"),)

    await run(server, state)
    key = BOB.cache_key(f"{server.world.bus} {__version__} {build_id('model')} {build_id('crypto')}")

    def sign(payload: bytes) -> bytes:
        return hmac.digest(key, b"directory\0" + payload, "sha256") + payload

    genuine = (cache / "directory").read_bytes()
    assert sign(genuine[32:]) == genuine
    (cache / "directory").write_bytes(sign(pickle.dumps(Exploit())))
    assert await run(server, state) == len(server.world.logs[DIRECTORY])
    assert not (cache / "executed").exists()


async def test_cache_is_no_trust_anchor(server: FakeControlPlane, state: Path) -> None:
    """Without the state file, a client accepts whatever valid logs it finds."""
    await run(server, state)
    await asyncio.to_thread(state.unlink)
    server.world = forked_world()
    assert await run(server, state) == count_records(server.world)


@pytest.mark.parametrize("longer", [False, True])
async def test_cache_from_before_a_rollback_is_replaced(
    server: FakeControlPlane, state: Path, cache: Path, room_id: str, *, longer: bool
) -> None:
    await run(server, state)
    old = read_files(cache)
    await asyncio.to_thread(state.unlink)
    server.world = forked_world()
    if longer:
        server.world.add_users("dan")
        server.world.rotate(room_id)
    await run(server, state)
    for path, content in old.items():
        path.write_bytes(content)
    assert await run(server, state) >= count_records(server.world)
    assert await run(server, state) == 0


async def test_accepting_a_rollback_discards_the_cache(server: FakeControlPlane, state: Path, cache: Path) -> None:
    async def agree(_logs: object) -> bool:
        return True

    profile, before = Profile("bob", server.url, state.with_name("bob.nk"), state=state), server.world.fork()
    save_identity(BOB, profile.identity)
    server.world.add_users("dan")
    await run(server, state)
    server.world = before
    assert await accept_rollback(agree, profile)
    assert not await asyncio.to_thread(cache.exists)
    assert await run(server, state) == count_records(before)


def test_room_needs_the_directory_that_it_was_verified_with(world: World, state: Path, room_id: str) -> None:
    cache, log = LogCache(state, BOB, world.bus), room_log(room_id)
    cache.save(log, world.rooms[room_id], world.directory)
    assert cache.load(log, world.directory) is not None
    assert cache.load(log, forked_world().directory) is None


async def test_single_lie_is_not_blamed_on_the_cache(server: FakeControlPlane, state: Path, room_id: str) -> None:
    async with connect(server.url, BOB, state=state) as client:
        room = await client.room("plans")
        fork = server.world.fork()
        await room.rotate()
    fork.rotate(room_id)

    async def lie_once(request: web.Request) -> web.Response:
        server.handlers.clear()
        return FakeControlPlane(fork).records(room_log(room_id), request)

    server.handlers[f"/v1/rooms/{room_id}/records"] = lie_once
    with pytest.raises(UnibusError) as exc_info:
        await run(server, state)
    assert exc_info.value.code == LogForkedError.code


async def test_parallel_clients(server: FakeControlPlane, state: Path, room_id: str) -> None:
    for _ in range(3):
        server.world.rotate(room_id)
        await asyncio.gather(*(run(server, state) for _ in range(6)))
    await run(server, state)
    assert await run(server, state) == 0
