"""An in-memory bus with valid logs and sealed keys, built with the client's `RecordSigner` and seeded randomness."""

from collections import defaultdict
from copy import deepcopy
from hashlib import shake_256

from tests.support.builders import AT, identity, user
from unibus.client._logs.changes import Change, Signer
from unibus.crypto.identity import Identity
from unibus.model.bodies import History, Role, RoomLeave, RoomRole, UserAdmit, UserRename, UserRevoke
from unibus.model.directory import Directory
from unibus.model.records import DIRECTORY, ROOM_PREFIX, Record, read_record
from unibus.model.room import Room, check_sealed


class World:
    """The complete state of one bus. `sealed` maps (log, user) to a list of (sequence, sealed key)."""

    def __init__(self, admin: str = "ada", seed: str = "a world") -> None:
        self._seed = seed
        self._drawn = 0
        self.directory = Directory()
        self.rooms: dict[str, Room] = {}
        self.keys: dict[tuple[str, int], bytes] = {}
        self.logs: defaultdict[str, list[bytes]] = defaultdict(list)
        self.sealed: defaultdict[tuple[str, str], list[tuple[int, bytes]]] = defaultdict(list)
        self.take(self.signer(admin).found(admin))
        self.genesis = self.logs[DIRECTORY][0]

    @property
    def bus(self) -> str:
        assert self.directory.bus is not None
        return self.directory.bus

    def random(self, size: int) -> bytes:
        self._drawn += 1
        return shake_256(f"{self._seed} {self._drawn}".encode()).digest(size)

    def signer(self, name: str) -> Signer:
        return Signer(identity(name), AT, self.random)

    def split(self, seed: str = "another world") -> "World":
        """Return an independent copy with a different random seed."""
        other = deepcopy(self)
        other._seed = seed  # noqa: SLF001 - same class
        return other

    def take(self, change: Change) -> Record:
        """Append a change to its log, as the daemon would."""
        record = read_record(change.record)
        if change.log == DIRECTORY:
            self.directory.check(record)
            self.directory.apply(record)
        else:
            name = change.log.removeprefix(ROOM_PREFIX)
            room = self.rooms.get(name) or Room(self.bus, name)
            room.check(record, self.directory)
            check_sealed(room, record, change.sealed, self.directory)
            room.apply(record, self.directory)
            self.rooms[name] = room
            if change.epoch is not None:
                self.keys[name, change.epoch[0]] = change.epoch[1]
        self.logs[change.log].append(change.record)
        for recipient, sealed in change.sealed.items():
            self.sealed[change.log, recipient].append((record.sequence, sealed))
        return record

    def admit(self, *names: str, role: Role = "member") -> None:
        for name in names:
            self.take(self.admission(name, identity(name), role))

    def admission(self, handle: str, who: Identity, role: Role = "member", *, by: str = "ada") -> Change:
        """Sign a record that adds a user, without checking that `by` is allowed to."""
        return self.signer(by).in_directory(self.directory, UserAdmit(handle=handle, role=role, card=who.card()))

    def rename(self, name: str, handle: str) -> None:
        self.take(self.signer("ada").in_directory(self.directory, UserRename(user=user(name), handle=handle)))

    def revoke(self, name: str) -> None:
        self.take(self.signer("ada").in_directory(self.directory, UserRevoke(user=user(name))))

    def create(self, name: str = "plans", history: History = "shared", *, by: str = "ada") -> str:
        """Create a room and return its id."""
        room, change = self.signer(by).create_room(self.directory, name, history)
        self.take(change)
        return room

    def key(self, room: str) -> bytes:
        """Return the room's current key."""
        return self.keys[room, self.rooms[room].epoch.number]

    def add(self, room: str, name: str, role: RoomRole = "member", *, by: str = "ada") -> Change:
        change = self.signer(by).add(self.rooms[room], self.directory, self.key(room), user(name), role)
        self.take(change)
        return change

    def remove(self, room: str, name: str, *, by: str = "ada") -> Change:
        change = self.signer(by).remove(self.rooms[room], self.directory, self.key(room), user(name))
        self.take(change)
        return change

    def leave(self, room: str, name: str) -> None:
        """Make `name` leave the room, without rotating its key."""
        self.take(self.signer(name).in_room(self.rooms[room], self.directory, RoomLeave(successor=None)))

    def rotate(self, room: str, *, by: str = "ada") -> Change:
        change = self.signer(by).rotate(self.rooms[room], self.directory, self.key(room))
        self.take(change)
        return change


def begun() -> World:
    """Build ada's bus with bob, mallory and cyd. Ada and cyd own the room "plans", and bob is a member."""
    world = World()
    world.admit("bob", "mallory", "cyd")
    room = world.create("plans")
    world.add(room, "cyd", "owner")
    world.add(room, "bob")
    return world


def with_history() -> World:
    """Extend `base_world`: revoke cyd, rotate the room's key and add mallory."""
    world = begun()
    (room,) = world.rooms
    world.revoke("cyd")
    world.rotate(room)
    world.add(room, "mallory")
    return world


def otherwise() -> World:
    """Extend `base_world` with as many records as `world_with_history`, but different ones."""
    world = begun().split()
    (room,) = world.rooms
    world.revoke("mallory")
    world.rotate(room)
    world.rotate(room)
    return world
