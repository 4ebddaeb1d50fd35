"""Nobody can hold another person's handle at the moment when it is added to a room."""

import pytest

from tests.support.builders import first_identity, identity, user
from tests.support.clients import BusEndpoint, join_bus
from tests.support.internals import state_of
from unibus.errors import ConstraintError, NotFoundError


async def test_invited_handle_cannot_be_taken(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("eve")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("eve") as eve:
        await ada.admin.set_role("eve", "admin")
        board = await ada.create_room("board")
        invite = await ada.admin.invite_user(handle="carol")
        with pytest.raises(ConstraintError, match="reserved"):
            await join_bus(await ada.admin.invite_user(), identity("mallory"), "carol")
        with pytest.raises(ConstraintError, match="reserved by an invite from ada"):
            await eve.admin.add_user("carol", identity("mallory").card())
        with pytest.raises(ConstraintError, match="reserved by an invite from ada"):
            await eve.admin.invite_user(handle="carol")
        with pytest.raises(NotFoundError):
            await board.add("carol")
        await join_bus(invite, first_identity("carol"), None)
        await board.add("carol")
        assert set(state_of(board).roles) == {user("ada"), user("carol")}


async def test_admin_cannot_move_a_handle_to_another_key(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with endpoint.connect_as("ada") as ada, endpoint.connect_as("cyd") as cyd:
        board = await cyd.create_room("board")
        await ada.admin.revoke_user("bob")
        with pytest.raises(ConstraintError, match="never reused"):
            await ada.admin.add_user("bob", identity("mallory").card())
        with pytest.raises(ConstraintError, match="never reused"):
            await ada.admin.invite_user(handle="bob")
        with pytest.raises(ConstraintError, match="never reused"):
            await join_bus(await ada.admin.invite_user(), identity("mallory"), "bob")
        with pytest.raises(NotFoundError):
            await board.add("bob")
