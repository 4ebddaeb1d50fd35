"""Changes that a script can repeat. What already exists counts only if it is exactly as requested.

Each function checks the verified logs first, so a repeat leaves no refused request in the node's audit log.
"""

from unibus.client._membership.consent import create_room_once
from unibus.client.client import Client
from unibus.client.room import Room
from unibus.crypto.identity import PublicKeyBundle, check_card_version, read_card
from unibus.errors import ConstraintError
from unibus.model.bodies import History, Role, RoomRole
from unibus.model.directory.state import DirectoryState, UserEntry
from unibus.model.names import check_room_name
from unibus.model.room.state import RoomState


async def ensure_room(client: Client, name: str, history: History) -> tuple[Room, bool]:
    """Create a room unless this user already has it. Return the room, and whether this call created it.

    Raises:
        ConstraintError: This user has a room with that name, but not as requested.
    """
    context = client._context  # noqa: SLF001 - same package
    is_new = False
    if not await context.resolver.find(check_room_name(name)):
        _, is_new = await create_room_once(context, name, history, lambda state: context.user in state.roles)
    room = await client.room(name)
    if difference := _compare_room(context.replica.rooms[room.id], context.directory, context.user, history):
        raise ConstraintError(
            f"you are already in a room called {name!r}, but {difference}: choose another name, or leave that room"
        )
    return room, is_new


def _compare_room(room: RoomState, directory: DirectoryState, user: str, history: History) -> str | None:
    # The role alone proves nothing: an admin can make anyone an owner of a room that the admin can read.
    if (creator := room.epochs[1].signer) != user:
        return f"{directory.handle_of(creator)} created it"
    if room.roles.get(user) != "owner":
        return "you no longer own it"
    if room.archived:
        return "it is archived"
    if room.history != history:
        return f"its history is {room.history}, not {history}"
    return None


async def ensure_user(client: Client, handle: str, card: str, role: Role, recovery_code: str | None) -> bool:
    """Add a user unless the bus already has them, and return whether this call added them.

    Raises:
        ConstraintError: A user has that handle, but not as requested.
    """
    context = client._context  # noqa: SLF001 - same package
    check_card_version(card)
    keys = read_card(card)
    user = (await context.recent_directory()).owner_of(handle)
    if user is None:
        try:
            await client.admin.add_user(handle, card, role, recovery_code=recovery_code)
        except ConstraintError:
            user = (await context.recent_directory()).owner_of(handle)  # another script may have been faster
            if user is None:
                raise
        else:
            return True
    if difference := _compare_user(user, context.directory, keys, role):
        raise ConstraintError(f"the user {handle} already exists, but {difference}")
    return False


def _compare_user(user: UserEntry, directory: DirectoryState, keys: PublicKeyBundle, role: Role) -> str | None:
    if user.revoked is not None:
        return "was revoked: a handle is never used again, so choose another handle and a new key"
    if (user.user, user.card_key) != (keys.user, keys.sealing):
        return "has another key: pass that user's card, or choose another handle"
    first, *later = directory.devices_of(user.user)
    if first.revoked is not None:
        return "this key was revoked: choose another handle and a new key"
    if others := [repr(device.name) for device in later if device.revoked is None]:
        return f"has further keys ({', '.join(others)}): if you do not know who added them, revoke the user"
    if user.role != role:
        return f"has the role {user.role}, not {role}: see unibus user role"
    return None


async def ensure_retention(room: Room, max_age: int | None, max_bytes: int | None) -> bool:
    """Set a room's limits unless it has them, and return whether this call did. Errors are as for `set_retention`."""
    context = room._context  # noqa: SLF001 - same package
    await context.replica.catch_up(room.id)
    state = context.replica.rooms[room.id]
    may_change = state.roles.get(context.user) == "owner" and not state.archived
    if may_change and (state.retention.seconds, state.retention.bytes) == (max_age, max_bytes):
        return False
    await room.set_retention(max_age=max_age, max_bytes=max_bytes)
    return True


async def ensure_member(client: Client, room: Room, handle: str, role: RoomRole) -> bool:
    """Add or invite a user unless that has been done, and return whether this call did it. Errors are as for `add`."""

    def is_done() -> bool:
        if room.archived or room.is_direct or room.members.get(client.user.handle) != "owner":
            return False
        # An admin asks for a member, so an invitation that another owner has sent is not enough.
        roles = room.members if client.user.role == "admin" else room.members | room.invited
        return roles.get(client.find_user(handle).handle) == role

    if is_done():
        return False
    try:
        await room.add(handle, role)
    except ConstraintError as error:
        if is_done():  # another script was faster
            return False
        current = (room.members | room.invited).get(client.find_user(handle).handle, role)
        if current != role and not room.archived:
            raise ConstraintError(f"{error.message}, as {current} and not as {role}: see unibus room role") from error
        raise
    return True
