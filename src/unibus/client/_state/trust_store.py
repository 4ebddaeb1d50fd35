"""The state file: the pinned bus, verified log heads, replay state, fork evidence, room names and known devices.

The file lets a client detect rollbacks, forks and replays across runs, and contains no secrets. The file is replaced
atomically under a lock, so processes with the same identity can share it. Their changes are merged by keeping the
newer value. The exception is a rollback that the user accepts, which starts a new *generation*. A generation's view of
the logs replaces the views of all older generations.

A later release may add JSON fields to the file and to its replay states, because unknown fields are preserved. It must
not add elements to the arrays that have a fixed layout.
"""

import asyncio
import contextlib
import json
import os
import secrets
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from filelock import FileLock, Timeout

from unibus._errors import WrongBusError, describe_os_error, is_disk_full
from unibus._machine.working_directory import make_absolute
from unibus._util.files import replace, retry_while_shared, write_new
from unibus._util.versions import FileFormat
from unibus.client._state.fork_evidence import ForkEvidence, load_fork_evidence
from unibus.client._state.replay_state import ReplayState, load_replay_state
from unibus.client._state.rollback_facts import NO_FACTS, RollbackFacts, load_rollback_facts
from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.errors import InvalidInputError, KeyStoreError
from unibus.model.names import check_room_id
from unibus.model.records import DIRECTORY, room_log

LOCK_TIMEOUT = 5.0
REVOCATION_GRACE_PERIOD = 10.0
"""Seconds until a revocation is *settled*: until then, a room record that the user signed just before may arrive."""
FALLBACK_TTL = 3600
"""Seconds for which the WebSocket is preferred after the NATS port failed. It expires, as networks change."""
DEVICE_PREFIX = "device/"
_FORMAT = FileFormat(
    "state file", "this device cannot detect a rollback, a fork or a replay of what it has seen so far", version=4
)


class KnownRevocation(NamedTuple):
    """The latest revocation in the directory.

    Attributes:
        sequence: The sequence of the revocation's record.
        seen_at: When this client first saw the record, in Unix seconds.
        previous: The sequence of the latest revocation that was already settled at `seen_at`.
    """

    sequence: int
    seen_at: float
    previous: int

    def settled_at(self, now: float) -> int:
        """Return the sequence of the latest revocation whose grace period has ended."""
        return self.sequence if now - self.seen_at >= REVOCATION_GRACE_PERIOD else self.previous


NO_REVOCATION = KnownRevocation(0, 0.0, 0)


@dataclass(slots=True)
class _State:
    bus: str | None = None
    heads: dict[str, Head] = field(default_factory=dict)
    replay_states: dict[str, ReplayState] = field(default_factory=dict)
    revocation: KnownRevocation = NO_REVOCATION
    settled_revocations: dict[str, int] = field(default_factory=dict)
    rooms: dict[str, tuple[int, str | None]] = field(default_factory=dict)
    fork_evidence: ForkEvidence = field(default_factory=ForkEvidence)
    fallback: tuple[int, bool] = (0, False)
    peers: dict[str, tuple[float, list[str]]] = field(default_factory=dict)
    generation: int = 0
    changed_roles: dict[str, Mapping[str, str | None]] = field(default_factory=dict)
    levels: dict[str, int] = field(default_factory=dict)
    rollback_facts: dict[str, RollbackFacts] = field(default_factory=dict)
    known_devices: set[str] = field(default_factory=set)
    has_node_ca: bool = False
    unknown: dict[str, object] = field(default_factory=dict)


class TrustStore:
    """What one identity has verified so far. Without the `path` of a state file, it is kept in memory only.

    `lock_timeout` is the seconds to wait while another process is writing.
    """

    def __init__(self, path: Path | str | None = None, lock_timeout: float = LOCK_TIMEOUT) -> None:
        self._path = None if path is None else make_absolute(path)
        self._lock_timeout = lock_timeout
        self._dirty = False
        self._saving = asyncio.Lock()
        self._content = None if self._path is None else _read(self._path)  # as last read or written
        state = _State() if self._path is None else _parse(self._path, self._content)
        self.bus = state.bus
        self.heads = state.heads
        self._replay_states = state.replay_states
        self.revocation = state.revocation
        self._settled_revocations = state.settled_revocations
        self._rooms = state.rooms
        self.fork_evidence = state.fork_evidence
        self._fallback = state.fallback
        self._peers = state.peers
        self._unknown = state.unknown
        self.generation = state.generation
        self.known_devices = state.known_devices
        """The nkeys of the devices and recovery keys that were added, revoked or confirmed here. It only grows."""
        self.has_node_ca = state.has_node_ca
        """Whether an admin has confirmed a CA of the node. This only selects the advice in errors."""
        self.levels = state.levels
        """Each log's protocol level at its head. No entry means 1."""
        self.rollback_facts = state.rollback_facts
        """By log. No entry means `NO_FACTS`."""
        self.changed_roles = state.changed_roles
        """For each log, the users whose role has changed: their role at the head, or None if revoked or removed.

        The directory's entry also lists devices, under `DEVICE_PREFIX` followed by the device's nkey. A revoked device
        maps to None, and each of this user's active devices maps to its name.
        """

    @property
    def path(self) -> Path | None:
        """The state file, if there is one."""
        return self._path

    def detach(self) -> None:
        """Keep all further changes in memory only."""
        self._path = None

    def pin_bus(self, bus: str) -> bool:
        """Pin the bus id, and return whether this is the first contact.

        Raises:
            WrongBusError: Another bus is pinned.
        """
        if self.bus == bus:
            return False
        if self.bus is not None:
            raise WrongBusError(
                f"this node serves the bus {bus[:12]}…, but this identity is pinned to {self.bus[:12]}…: "
                "check the address; for a second bus use another identity or state file"
            )
        self.bus = bus
        self._dirty = True
        return True

    def record_head(
        self, log: str, head: Head, changed_roles: Mapping[str, str | None] | None = None, level: int = 1
    ) -> None:
        """Record a verified head with its `changed_roles` and `level`, if it is newer than the stored one."""
        stored_head = self.heads.get(log)
        if head.sequence > (stored_head.sequence if stored_head else 0):
            self.heads[log] = head
            self.changed_roles[log] = changed_roles or {}
            self.levels[log] = level
            self._dirty = True

    def record_rollback_facts(self, log: str, head: Head, facts: RollbackFacts) -> None:
        """Record the facts at `head`, if that is the stored head."""
        if head == self.heads.get(log) and facts != self.rollback_facts.get(log, NO_FACTS):
            self.rollback_facts[log] = facts
            self._dirty = True

    def accept_rollback(self, logs: Collection[str], current: TrustStore) -> None:
        """Start a new generation, in which `logs` are as `current` has verified them.

        The delivered frames are kept, so a rollback cannot replay a message.
        """
        self.generation += 1
        self._dirty = True
        if DIRECTORY in logs:
            self.revocation = current.revocation
            self._settled_revocations.clear()
        for room in self._rooms.keys() | self._replay_states.keys():
            if DIRECTORY in logs or room_log(room) in logs:
                self.get_replay_state(room).clear_heads()
                self.fork_evidence.discard(room)
            if room_log(room) in logs:
                self._rooms.pop(room, None)
                if room in current.joined_rooms():
                    self.record_room(room, current.heads[room_log(room)].sequence, current.get_room_name(room))
        for log in logs:
            self.heads.pop(log, None)
            self.changed_roles.pop(log, None)
            self.levels.pop(log, None)
            self.rollback_facts.pop(log, None)
            if log in current.heads:
                self.record_head(log, current.heads[log], current.changed_roles[log], current.levels[log])
                self.record_rollback_facts(log, current.heads[log], current.rollback_facts.get(log, NO_FACTS))

    def record_revocation(self, revocation: int, now: float) -> None:
        """Record the directory's latest revocation, first seen at `now` (Unix seconds)."""
        if revocation > self.revocation.sequence:
            self.revocation = KnownRevocation(revocation, now, self.revocation.settled_at(now))
            self._dirty = True

    def get_settled_revocation(self, log: str) -> int:
        """Return the latest revocation that was settled when a room's log was last synced."""
        return self._settled_revocations.get(log, 0)

    def record_settled_revocation(self, log: str, revocation: int) -> None:
        """Record the latest revocation that was settled before a successful sync of `log`."""
        if revocation > self.get_settled_revocation(log):
            self._settled_revocations[log] = revocation
            self._dirty = True

    def joined_rooms(self) -> set[str]:
        """Return the ids of the rooms that this identity was in at their last sync."""
        return {room for room, (_, name) in self._rooms.items() if name is not None}

    def get_room_name(self, room: str) -> str | None:
        """Return the room's name at its last sync, or None if this identity was not a member."""
        return self._rooms.get(room, (0, None))[1]

    def record_room(self, room: str, sequence: int, name: str | None) -> None:
        """Record the room's name as of record `sequence`. None means that this identity is not a member."""
        if sequence > self._rooms.get(room, (0, None))[0]:
            self._rooms[room] = (sequence, name)
            self._dirty = True

    def get_replay_state(self, room: str) -> ReplayState:
        """Return the replay state that all readers of `room` share. Call `mark_dirty` after changing it."""
        return self._replay_states.setdefault(room, ReplayState())

    def record_fallback(self, now: float, *, websocket: bool) -> None:
        """Record which NATS transport worked when the other one did not, at `now` (Unix seconds)."""
        self._fallback = (int(now), websocket)
        self._dirty = True

    def prefers_websocket(self, now: float) -> bool:
        """Return whether the WebSocket should be tried before the NATS port."""
        recorded_at, websocket = self._fallback
        return websocket and recorded_at <= now < recorded_at + FALLBACK_TTL

    @property
    def peers(self) -> dict[str, list[str]]:
        """By node URL: the other nodes of its cluster."""
        return {url: peers for url, (_, peers) in self._peers.items()}

    def record_peers(self, peers: Mapping[str, list[str]], now: float) -> None:
        """Record the other nodes of each node URL's cluster, at `now` (Unix seconds)."""
        for url, urls in peers.items():
            recorded_at, recorded = self._peers.get(url, (0, []))
            if urls != recorded:
                self._peers[url] = (max(now, recorded_at + 1), urls)
                self._dirty = True

    def record_known_devices(self, nkeys: Iterable[str]) -> None:
        """Add to `known_devices`."""
        self.known_devices.update(nkeys)
        self._dirty = True

    def mark_dirty(self) -> None:
        """Make the next `save` look for changes."""
        self._dirty = True

    @property
    def file_size(self) -> int:
        """The file's size in bytes, as last read or written."""
        return len(self._content or b"")

    async def save(self) -> None:
        """Write any changes, merged with those of other processes. Locking and syncing happen in a thread.

        Raises:
            KeyStoreError: The file cannot be read or written.
            UpgradeRequiredError: A newer unibus has converted the file.
            WrongBusError: The file now belongs to another bus.
        """
        async with self._saving:
            if self._path is None or not self._dirty or self.bus is None:
                return
            content = self._serialize()
            self._dirty = False
            try:
                written = await asyncio.to_thread(self._write, self._path, content, self._content)
            except BaseException:
                self._dirty = True
                raise
            if written == content:
                self._content = content
            else:
                self.reload()

    def _write(self, path: Path, content: bytes, expected: bytes | None) -> bytes:
        """Write `content`, merged with the file if the file differs from `expected`, and return the result.

        This method runs in a thread, so it must not use state that the event loop may change.
        """
        if content == expected and _read(path) == expected:
            return content  # without the lock, since taking it writes to the disk too
        with _locked(path, self._lock_timeout):
            current = _read(path)
            if current != expected:
                merged = TrustStore()
                merged.bus = self.bus
                merged._merge(_parse(path, content))
                merged._merge(_parse(path, current))
                content = merged._serialize()
            try:
                replace(path, content)
            except OSError as error:
                raise _access_error("write", path, error) from error
        return content

    def _serialize(self) -> bytes:
        document = self._unknown | {
            "version": _FORMAT.version,
            "bus": self.bus,
            "generation": self.generation,
            "heads": {log: [head.sequence, head.hash] for log, head in self.heads.items()},
            "changed_roles": {log: roles for log, roles in self.changed_roles.items() if roles},
            "levels": {log: level for log, level in self.levels.items() if level > 1},
            "replay_states": {room: replay_state.dump() for room, replay_state in self._replay_states.items()},
            "revocation": self.revocation,
            "settled_revocations": self._settled_revocations,
            "rooms": self._rooms,
            "fallback": self._fallback,
            "peers": self._peers,
            "known_devices": sorted(self.known_devices),
            "fork_evidence": self.fork_evidence.dump(),
        }
        if rollback_facts := {log: facts for log, facts in self.rollback_facts.items() if facts != NO_FACTS}:
            document["rollback_facts"] = rollback_facts
        if self.has_node_ca:
            document["has_node_ca"] = True
        return json.dumps(document, separators=(",", ":"), sort_keys=True).encode()

    def reload(self) -> None:
        """Merge what other processes have written since the last access. See `save` for the errors."""
        if self._path is None:
            return
        content = _read(self._path)
        if content == self._content:
            return
        dirty = self._dirty
        self._merge(_parse(self._path, content))
        self._content = content
        self._dirty = dirty

    def _merge(self, other: _State) -> None:
        if other.bus is not None and other.bus != self.bus:
            raise WrongBusError(f"{self._path} now belongs to another bus; use a separate state file for each bus")
        self._unknown = other.unknown
        if other.generation > self.generation:
            self._forget_logs()
            self.generation = other.generation
        for room, replay_state in other.replay_states.items():
            if other.generation < self.generation:
                replay_state.clear_heads()
            self.get_replay_state(room).merge(replay_state)
        self.known_devices |= other.known_devices
        self.has_node_ca |= other.has_node_ca
        self._fallback = max(self._fallback, other.fallback)
        self._peers |= {url: max(entry, self._peers.get(url, entry)) for url, entry in other.peers.items()}
        if other.generation < self.generation:
            return
        for log, head in other.heads.items():
            # On equal sequences keep the other process's head, so that the next sync detects a fork.
            if log not in self.heads or head.sequence >= self.heads[log].sequence:
                self.heads[log] = head
                self.changed_roles[log] = other.changed_roles.get(log, {})
                self.levels[log] = other.levels.get(log, 1)
                self.rollback_facts[log] = other.rollback_facts.get(log, NO_FACTS)
        self.revocation = max(self.revocation, other.revocation)
        for log, revocation in other.settled_revocations.items():
            self.record_settled_revocation(log, revocation)
        for room, entry in other.rooms.items():
            self.record_room(room, *entry)
        self.fork_evidence.merge(other.fork_evidence)

    def _forget_logs(self) -> None:
        self.heads = {}
        self.changed_roles = {}
        self.levels = {}
        self.rollback_facts = {}
        self.revocation = NO_REVOCATION
        self.fork_evidence = ForkEvidence()
        self._settled_revocations = {}
        self._rooms = {}
        for replay_state in self._replay_states.values():
            replay_state.clear_heads()


def check_writable(path: Path) -> None:
    """Check that a state file could be saved at `path`, leaving no file or directory behind.

    Raises:
        KeyStoreError: The directory or the lock file is not writable.
    """
    try:
        directory = next(parent for parent in path.absolute().parents if os.path.lexists(parent))
        probe = directory / f".unibus-{secrets.token_hex(8)}"
        write_new(probe, b"\n")
        probe.unlink()
        with contextlib.suppress(FileNotFoundError):
            _lock_path(path).open("r+b").close()
    except OSError as error:
        raise _access_error("write", path, error) from error


def _lock_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.lock")


@contextlib.contextmanager
def _locked(path: Path, lock_timeout: float) -> Iterator[None]:
    """Lock a separate file. A lock on the state file would be lost when it is replaced."""
    lock = FileLock(_lock_path(path), mode=0o600)
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        acquired = lock.acquire(timeout=lock_timeout, poll_interval=0.005)
    except Timeout as error:
        raise KeyStoreError(f"another process holds the lock on {path}; stop it or use another state file") from error
    except OSError as error:
        raise _access_error("write", path, error) from error
    with acquired:
        yield


def _read(path: Path) -> bytes | None:
    try:
        return retry_while_shared(path.read_bytes)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise _access_error("read", path, error) from error


def _parse(path: Path, content: bytes | None) -> _State:
    return _State() if content is None else _FORMAT.parse(path, content, _parse_members)


def _parse_members(members: dict[str, Any]) -> _State:
    def pop_object(name: str) -> dict[str, Any]:
        return _parse_object(members.pop(name, {}))

    bus = members.pop("bus")
    if not isinstance(bus, str) or "heads" not in members:
        raise InvalidInputError("malformed state: expected a bus and heads")
    return _State(
        bus=bus,
        heads={log: Head(int(seq), unb64u(str(digest), size=32)) for log, (seq, digest) in pop_object("heads").items()},
        replay_states={room: load_replay_state(entry) for room, entry in pop_object("replay_states").items()},
        revocation=_parse_revocation(members.pop("revocation", NO_REVOCATION)),
        settled_revocations={log: int(str(sequence)) for log, sequence in pop_object("settled_revocations").items()},
        rooms={check_room_id(room): _parse_room(entry) for room, entry in pop_object("rooms").items()},
        fork_evidence=load_fork_evidence(members.pop("fork_evidence", [])),
        fallback=_parse_fallback(members.pop("fallback", (0, False))),
        peers={url: _parse_peers(entry) for url, entry in pop_object("peers").items()},
        generation=int(str(members.pop("generation", 0))),
        changed_roles={
            log: {user: None if role is None else str(role) for user, role in _parse_object(roles).items()}
            for log, roles in pop_object("changed_roles").items()
        },
        levels={log: int(str(level)) for log, level in pop_object("levels").items()},
        rollback_facts={log: load_rollback_facts(entry) for log, entry in pop_object("rollback_facts").items()},
        known_devices=_parse_strings(members.pop("known_devices", [])),
        has_node_ca=bool(members.pop("has_node_ca", False)),
        unknown=members,
    )


def _parse_object(data: object) -> dict[str, object]:
    if not isinstance(data, dict):
        raise InvalidInputError("malformed state: expected an object")
    return data


def _parse_strings(data: object) -> set[str]:
    if not isinstance(data, list):
        raise InvalidInputError("malformed state: expected an array")
    return set(map(str, data))


def _parse_revocation(data: object) -> KnownRevocation:
    match data:
        case [int(sequence), int() | float() as seen_at, int(previous)]:
            return KnownRevocation(sequence, seen_at, previous)
        case _:
            raise InvalidInputError("malformed revocation entry")


def _parse_fallback(data: object) -> tuple[int, bool]:
    match data:
        case [int(recorded_at), bool(websocket)]:
            return recorded_at, websocket
        case _:
            raise InvalidInputError("malformed fallback entry")


def _parse_peers(data: object) -> tuple[float, list[str]]:
    match data:
        case [int() | float() as recorded_at, list(urls)]:
            return recorded_at, [str(url) for url in urls]
        case _:
            raise InvalidInputError("malformed peers entry")


def _parse_room(data: object) -> tuple[int, str | None]:
    match data:
        case [int(sequence), str() | None as name]:
            return sequence, name
        case _:
            raise InvalidInputError("malformed room entry")


def _access_error(action: str, path: Path, error: OSError) -> KeyStoreError:
    fix = "choose another state file with --state or UNIBUS_STATE"
    if is_disk_full(error):
        fix = f"free up disk space, or {fix}"
    elif isinstance(error, PermissionError):
        fix = f"give this user access to it, its lock file and its directory, or {fix}"
    return KeyStoreError(f"cannot {action} {path}: {describe_os_error(error)}; {fix}")
