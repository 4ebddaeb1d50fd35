"""The server drops, hides or substitutes records about devices."""

from copy import deepcopy
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import respond_with, serve_control_plane
from tests.integration.client.logs.test_revoked_signers import age_revocation
from tests.support.builders import ANY_DIGEST, SIGNED_AT
from tests.support.devices import Machine, random_identity
from tests.support.world import World
from unibus import connect
from unibus._errors import LogInvalidError, LogRolledBackError
from unibus.admin import new_recovery_code
from unibus.client._logs.changes import SignedChange
from unibus.client._state.trust_store import REVOCATION_GRACE_PERIOD
from unibus.client.setup.join import redeem_token
from unibus.crypto.encoding import dump_json
from unibus.crypto.invites import DecodedToken
from unibus.crypto.recovery import recovery_identity
from unibus.errors import UnknownUserError, VerificationError
from unibus.model.bodies import InviteCreate
from unibus.model.records import DIRECTORY
from unibus.profiles import recover_profile

RECORDS = "/v1/directory/records"


async def test_dropped_revocation_is_an_error() -> None:
    world = World()
    phone = Machine.new_user(world, "owner").add("phone")
    async with serve_control_plane(world) as server, connect(server.url, phone.identity) as owner:

        async def acknowledge(request: web.Request) -> web.Response:
            if request.method == "GET":
                return server.records(DIRECTORY, request)
            return web.json_response({"sequence": world.directory.head.sequence + 1, "hash": ANY_DIGEST}, status=201)

        server.handlers[RECORDS] = acknowledge
        with pytest.raises(VerificationError, match="acknowledged a record that is not in its log"):
            await owner.devices.revoke("first")


async def test_recovery_on_an_old_directory_gives_the_thief_nothing(tmp_path: Path) -> None:
    """A new machine cannot tell that the directory is old. But it cannot be led back to the one with the thief."""
    world, code, path = World(), new_recovery_code(), tmp_path / "identity"
    thief = Machine.new_user(world, "owner")
    without_code = deepcopy(world)
    recovery = thief.add(None, recovery_identity(code, world.bus))
    old = deepcopy(world)
    for name in ("spare", "spare-2", "spare-3"):
        thief.add(name)

    async with serve_control_plane(without_code) as server:
        with pytest.raises(UnknownUserError, match="does not accept this recovery code"):
            await recover_profile(code, name="old-directory", url=server.url, identity=path)
        server.world = old
        result = await recover_profile(code, name="old-directory", url=server.url, identity=path)
        (new,) = old.directory.active_devices(result.user_id)
        assert set(old.directory.user_keys[result.user_id][-1].sealed) == {recovery.id, new.id}

        server.world = world
        with pytest.raises(VerificationError):
            async with connect(profile=result.profile):
                pass


async def test_recovery_on_a_known_machine_detects_an_old_directory(tmp_path: Path) -> None:
    world, code, state = World(), new_recovery_code(), tmp_path / "state"
    laptop = Machine.new_user(world, "owner")
    laptop.add(None, recovery_identity(code, world.bus))
    old = deepcopy(world)
    laptop.add("spare")
    async with serve_control_plane(world) as server:
        async with connect(server.url, laptop.identity, state=state):
            server.world = old
        with pytest.raises(LogRolledBackError):
            await recover_profile(code, name="known-machine", url=server.url, identity=tmp_path / "new", state=state)
    assert laptop.user not in old.directory.rekeyed


async def test_new_device_rejects_being_linked_to_another_user() -> None:
    """The server shows a directory in which an accomplice made the invite. It even has a card for the accomplice."""
    world = World()
    owner, accomplice, new = Machine.new_user(world, "owner"), Machine.new_user(world, "accomplice"), Machine(world)
    async with serve_control_plane(world) as server:
        token = DecodedToken(world.bus, random_identity().signing, server.url, user=owner.user, handle="owner")
        accomplice.append(InviteCreate(invite=token.key.public, role="device", expires=SIGNED_AT + 60))
        request = new.signer.request_link(token, world.directory.head, new.card_for(accomplice.user))
        world.append(SignedChange(DIRECTORY, request, {}))
        accomplice.add("phone", new.identity)
        view = {"head": {"sequence": 1, "hash": ANY_DIGEST}, "handle": None, "requested_by": new.id.nkey}
        server.handlers["/v1/join"] = respond_with(200, dump_json(view | {"linked": True}))
        with pytest.raises(VerificationError, match="did not record it"):
            await redeem_token(token, new.identity, None, on_digits=pytest.fail)


@pytest.mark.parametrize("first", [True, False], ids=["first", "later"])
async def test_backdated_room_record_is_rejected_once_the_revocation_is_settled(tmp_path: Path, first: bool) -> None:
    world, state = World(), tmp_path / "state"
    laptop = Machine.new_user(world, "owner")
    thief, owner = (laptop, laptop.add("phone"))[:: 1 if first else -1]
    room, creation = thief.signer.create_room(world.directory, "plans", "shared")
    world.append(creation)
    backdated = thief.signer.rotate(world.rooms[room], world.directory, world.key(room))
    owner.revoke(thief)
    async with serve_control_plane(world) as server:
        async with connect(server.url, owner.identity, state=state) as client:
            await client.room(room)
        age_revocation(state, REVOCATION_GRACE_PERIOD + 1)
        async with connect(server.url, owner.identity, state=state) as client:
            await client.room(room)
            world.append(backdated)
            with pytest.raises(LogInvalidError, match="already revoked"):
                await client.room(room)
