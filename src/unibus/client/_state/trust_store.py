"""The client's state file: the pinned bus, verified log heads, replay state, fork evidence and room names.

It lets a client detect rollbacks, forks and replays across runs, and contains no secrets. The file is replaced
atomically under a lock, so processes with the same identity can share it.
"""

import contextlib
import fcntl
import json
import os
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from unibus.client._state.fork_evidence import ForkEvidence, load_contradictions
from unibus.client._state.replay_state import ReplayState, load_seen
from unibus.crypto.encoding import load_json, unb64u
from unibus.crypto.heads import Head
from unibus.errors import InvalidInputError, KeyStoreError, WrongBusError, reason_of
from unibus.files import replace
from unibus.model.names import check_room_id

LOCK_SECONDS = 5.0
SETTLED = 10.0
"""Seconds until a revocation is settled. Until then, the user's last messages may still arrive."""


class Revocation(NamedTuple):
    """The latest revocation's sequence, when it became known (Unix seconds), and the settled one before it."""

    number: int
    since: float
    before: int

    def at(self, now: float) -> int:
        """Return the sequence of the latest revocation whose grace period has ended."""
        return self.number if now - self.since >= SETTLED else self.before


NONE = Revocation(0, 0.0, 0)


@dataclass(slots=True)
class _State:
    bus: str | None = None
    heads: dict[str, Head] = field(default_factory=dict)
    seen: dict[str, ReplayState] = field(default_factory=dict)
    names: dict[str, str] = field(default_factory=dict)
    revocation: Revocation = NONE
    settled: dict[str, int] = field(default_factory=dict)
    rooms: dict[str, tuple[int, str | None]] = field(default_factory=dict)
    contradictions: ForkEvidence = field(default_factory=ForkEvidence)


class TrustStore:
    """What one identity has verified so far.

    Args:
        path: The state file, or None to keep the state in memory only.
        lock_timeout: Seconds to wait while another process is writing.
    """

    def __init__(self, path: Path | str | None = None, patience: float = LOCK_SECONDS) -> None:
        self._path = None if path is None else Path(path)
        self._patience = patience
        self._changed = False
        self._content = None if self._path is None else _read(self._path)  # as last read or written
        state = _State() if self._path is None else _parse(self._path, self._content)
        self.bus = state.bus
        self.heads = state.heads
        self._seen = state.seen
        self._names = state.names
        self._named: dict[str, str] = {}
        self.revocation = state.revocation
        self._settled = state.settled
        self._rooms = state.rooms
        self.contradictions = state.contradictions

    def pin_bus(self, bus: str) -> bool:
        """Pin the bus id, and return whether this is the first contact.

        Raises:
            WrongBusError: Another bus is pinned.
        """
        if self.bus == bus:
            return False
        if self.bus is not None:
            raise WrongBusError(
                f"this daemon serves the bus {bus[:12]}…, but this identity is pinned to {self.bus[:12]}…: "
                "check the address; for a second bus use another identity or state file"
            )
        self.bus = bus
        self._changed = True
        return True

    def remember(self, log: str, head: Head) -> None:
        """Record a verified head, if it is newer than the stored one."""
        known = self.heads.get(log)
        if head.sequence > (known.sequence if known else 0):
            self.heads[log] = head
            self._changed = True

    def learn(self, revocation: int, now: float) -> None:
        """Record the directory's latest revocation, first seen at `now` (Unix seconds)."""
        if revocation > self.revocation.number:
            self.revocation = Revocation(revocation, now, self.revocation.at(now))
            self._changed = True

    def settled(self, log: str) -> int:
        """Return the latest revocation that was settled when a room's log was last synced."""
        return self._settled.get(log, 0)

    def settle(self, log: str, revocation: int) -> None:
        """Record the latest revocation that was settled before a successful sync of `log`."""
        if revocation > self.settled(log):
            self._settled[log] = revocation
            self._changed = True

    def inside(self) -> set[str]:
        """Return the ids of the rooms that this identity was in at their last sync."""
        return {room for room, (_, name) in self._rooms.items() if name is not None}

    def name_of(self, room: str) -> str | None:
        """Return the room's name at its last sync, or None if this identity was not a member."""
        return self._rooms.get(room, (0, None))[1]

    def visit(self, room: str, sequence: int, name: str | None) -> None:
        """Record the room's name as of record `sequence`. None means that this identity is not a member."""
        if sequence > self._rooms.get(room, (0, None))[0]:
            self._rooms[room] = (sequence, name)
            self._changed = True

    def seen(self, room: str) -> ReplayState:
        """Return the replay state that all readers of `room` share. Call `mark_dirty` after changing it."""
        return self._seen.setdefault(room, ReplayState())

    def shown(self) -> None:
        """Make the next `save` write the file."""
        self._changed = True

    def called(self, name: str) -> str | None:
        """Return the id of the room that `name` is pinned to, if any."""
        return self._names.get(name)

    def call(self, name: str, room: str) -> None:
        """Pin `name` to a room, and save immediately if that is a change."""
        if self._names.get(name) != room:
            self._names[name] = self._named[name] = room
            self._changed = True
            self.save()

    def save(self) -> None:
        """Write any changes, merged with those of other processes.

        Raises:
            KeyStoreError: The file cannot be read or written.
            WrongBusError: The file now belongs to another bus.
        """
        if self._path is None or not self._changed or self.bus is None:
            return
        with _locked(self._path, self._patience):
            self.recall()
            state = _State(
                self.bus,
                self.heads,
                self._seen,
                self._names,
                self.revocation,
                self._settled,
                self._rooms,
                self.contradictions,
            )
            self._content = _write(self._path, state)
            self._named.clear()
        self._changed = False

    def recall(self) -> None:
        """Merge what other processes have written since the last access. See `save` for the errors."""
        if self._path is None or (content := _read(self._path)) == self._content:
            return
        changed = self._changed
        self._take_over(_parse(self._path, content))
        self._content, self._changed = content, changed

    def _take_over(self, found: _State) -> None:
        if found.bus is not None and found.bus != self.bus:
            raise WrongBusError(f"{self._path} now belongs to another bus; use a separate state file for each bus")
        for log, head in found.heads.items():
            # On equal sequences keep the other process's head, so that the next sync detects a fork.
            if log not in self.heads or head.sequence >= self.heads[log].sequence:
                self.heads[log] = head
        for room, seen in found.seen.items():
            self.seen(room).merge(seen)
        self._names |= found.names | self._named
        self.revocation = max(self.revocation, found.revocation)
        for log, revocation in found.settled.items():
            self.settle(log, revocation)
        for room, visit in found.rooms.items():
            self.visit(room, *visit)
        self.contradictions.merge(found.contradictions)


@contextlib.contextmanager
def _locked(path: Path, patience: float) -> Iterator[None]:
    """Lock the parent directory. A lock on the file would be lost when the file is replaced."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        descriptor = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        raise _cannot_write(path, error) from error
    try:
        until = time.monotonic() + patience
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError as error:
                if time.monotonic() > until:
                    raise KeyStoreError(
                        f"another process holds the lock on {path.parent}; stop it or use another state directory"
                    ) from error
                time.sleep(0.005)
        yield
    finally:
        os.close(descriptor)


def _read(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise KeyStoreError(
            f"cannot read {path}: {reason_of(error)}; move it away to reset the client state"
        ) from error


def _parse(path: Path, content: bytes | None) -> _State:
    if content is None:
        return _State()
    try:
        found = load_json(content)
    except InvalidInputError as error:
        # Suggest checking the path first: it could point to something valuable, such as the identity file.
        raise KeyStoreError(
            f"{path} is damaged or not a state file; check the path, or move it away to reset the client state"
        ) from error
    match found:
        case {"version": 1 | 2, "bus": str(bus), "heads": dict(heads), **more}:
            try:
                return _State(
                    bus,
                    {log: Head(int(seq), unb64u(digest, size=32)) for log, (seq, digest) in heads.items()},
                    {room: load_seen(shown) for room, shown in _members(more.get("seen", {})).items()},
                    {name: check_room_id(str(room)) for name, room in _members(more.get("names", {})).items()},
                    _revocation(more.get("revocation", NONE)),
                    {log: int(str(number)) for log, number in _members(more.get("settled", {})).items()},
                    {check_room_id(room): _visit(found) for room, found in _members(more.get("rooms", {})).items()},
                    load_contradictions(more.get("contradictions", [])),
                )
            except (InvalidInputError, ValueError, TypeError, AttributeError) as error:
                raise KeyStoreError(f"{path} is damaged; move it away to reset the client state") from error
        case _:
            raise KeyStoreError(f"{path} has an unsupported state file format; move it away to reset the client state")


def _members(found: object) -> dict[str, object]:
    if not isinstance(found, dict):
        raise InvalidInputError("malformed state: expected an object")
    return found


def _revocation(found: object) -> Revocation:
    match found:
        case [int(number), int() | float() as since, int(before)]:
            return Revocation(number, since, before)
        case _:
            raise InvalidInputError("malformed revocation entry")


def _visit(found: object) -> tuple[int, str | None]:
    match found:
        case [int(sequence), str() | None as name]:
            return sequence, name
        case _:
            raise InvalidInputError("malformed room entry")


def _write(path: Path, state: _State) -> bytes:
    facts = {
        "version": 2,
        "bus": state.bus,
        "heads": {log: [head.sequence, head.hash] for log, head in state.heads.items()},
        "seen": {room: seen.dump() for room, seen in state.seen.items()},
        "names": state.names,
        "revocation": state.revocation,
        "settled": state.settled,
        "rooms": state.rooms,
        "contradictions": state.contradictions.dump(),
    }
    content = json.dumps(facts, separators=(",", ":"), sort_keys=True).encode()
    try:
        replace(path, content)
    except OSError as error:
        raise _cannot_write(path, error) from error
    return content


def _cannot_write(path: Path, error: OSError) -> KeyStoreError:
    return KeyStoreError(f"cannot write {path}: {reason_of(error)}; free up disk space or use another state file")
