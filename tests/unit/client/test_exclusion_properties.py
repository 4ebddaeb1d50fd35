"""Once a sender has seen a removal or a rekey, the excluded devices cannot decrypt what it sends.

The excluded devices collude, and have all of the server's data. The server withholds any number of each log's newest
records, accepts records that name an old directory, and lets a sender who is behind rotate the key on a fork.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from functools import cache, lru_cache
from typing import NamedTuple, get_args

import pytest
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from tests.support.devices import Machine
from tests.support.hypothesis_examples import count_examples
from tests.support.world import World
from unibus._errors import FrameInvalidError, SealedKeyInvalidError
from unibus.client._logs.changes import SignedChange
from unibus.crypto.devices import UserKeyRef, follow_seed_link
from unibus.crypto.encoding import transcript, unb64u
from unibus.crypto.frames import FrameContent, open_frame, read_envelope, seal_frame
from unibus.crypto.roomkey import EpochRef, follow_link, open_sealed, seal_to
from unibus.crypto.sealing import SealingKey
from unibus.errors import ConstraintError, ForbiddenError
from unibus.model.bodies import Epoch, History, RoomLeave, UserLock, UserRevoke
from unibus.model.directory import Directory
from unibus.model.records import DIRECTORY, read_record, room_log
from unibus.model.room import VerifiedRoom

INDEX, ROOM = st.integers(0, 11), st.integers(0, 1)
WITHHELD = st.tuples(*[st.sampled_from([0, 0, 0, 1, 3])] * 2)
"""How many of the newest records of the directory and of the room the server withholds."""
REFUSED = (ConstraintError, ForbiddenError)
sealing_key = lru_cache(256)(SealingKey.from_seed)


class Attacker:
    """Tries every secret that it has on every ciphertext that the server has seen, until it learns nothing new."""

    def __init__(self) -> None:
        self._ciphertexts: list[Callable[[bytes], list[bytes]]] = []

    def _observe(self, decrypt: Callable[[bytes], Iterable[bytes]]) -> None:
        def attempt(secret: bytes) -> list[bytes]:
            try:
                return list(decrypt(secret))
            except SealedKeyInvalidError:
                return []

        self._ciphertexts.append(cache(attempt))

    def observe_sealed(self, sealed: bytes, info: bytes) -> None:
        self._observe(lambda secret: [sealing_key(secret).open(sealed, info)])

    def observe_seed_link(self, link: bytes, ref: UserKeyRef) -> None:
        self._observe(lambda secret: follow_seed_link(secret, ref, link).values())

    def observe_room_link(self, link: bytes, ref: EpochRef, commitment: bytes) -> None:
        self._observe(lambda secret: [follow_link(secret, ref, link, commitment)])

    def closure(self, secrets: set[bytes]) -> set[bytes]:
        known: set[bytes] = set()
        while secrets:
            known |= secrets
            secrets = {new for secret in secrets for attempt in self._ciphertexts for new in attempt(secret)} - known
        return known


class Sent(NamedTuple):
    """A frame, and the numbers of records that its sender had seen."""

    frame: bytes
    ref: EpochRef
    directory_sequence: int
    room_sequence: int


class Addition(NamedTuple):
    """A `room.add` record."""

    user: str
    directory_sequence: int
    room_sequence: int


class ExclusionMachine(RuleBasedStateMachine):
    """Three users with two devices each own two rooms. Devices act on what they have seen, even once revoked."""

    def __init__(self) -> None:
        super().__init__()
        self.world, self.attacker = World(), Attacker()
        self.states: dict[tuple[str, int], Directory | VerifiedRoom] = {}
        self.seen: defaultdict[tuple[Machine, str], int] = defaultdict(int)
        self.sent: list[Sent] = []
        # The reference model, which uses none of the queries under test.
        self.secrets: dict[Machine, set[bytes]] = {}
        self.revoked: set[Machine] = set()
        self.excluded_at: dict[Machine, int] = {}  # the directory record from which senders must exclude a device
        self.members: defaultdict[str, list[set[str]]] = defaultdict(lambda: [set()])  # after each record
        self.additions: defaultdict[str, list[Addition]] = defaultdict(list)

        self.machines: list[Machine] = []
        for handle in ("one", "two", "three"):
            self._track(Machine.new_user(self.world, handle, "admin"))
        self.users = [machine.user for machine in self.machines]
        for index in range(3):
            self.add_device(index, recovery=False)
        self.rooms: list[str] = []
        for number, history in enumerate(get_args(History)):
            room, change = self.machines[0].signer.create_room(self.world.directory, history, history)
            self.rooms.append(room)
            self._append(self.machines[0], room, change, {self.users[0]})
            for user in (1, 2):
                self.add_member(0, number, user, (0, 0))

    def _track(self, machine: Machine) -> None:
        device_seed = HKDF(SHA256(), 32, None, b"unibus device key v1").derive(machine.identity.signing.seed)
        self.machines.append(machine)
        self.secrets[machine] = {machine.identity.card_seed, device_seed}
        self._after_directory_record(machine)

    def _after_directory_record(self, signer: Machine) -> None:
        self.seen[signer, DIRECTORY] = self.world.directory.head.sequence
        self.states[DIRECTORY, self.world.directory.head.sequence] = deepcopy(self.world.directory)

    def _observe_user_key(self, user: str, devices: Iterable[Machine]) -> None:
        key = self.world.directory.user_keys[user][-1]
        ref = UserKeyRef(self.world.bus, user, key.generation)
        self.attacker.observe_seed_link(key.previous, ref)
        for device in key.sealed.keys() & {machine.id for machine in devices}:
            self.attacker.observe_sealed(key.sealed[device], transcript("unibus user key v1", *ref, device.nkey))

    def _observe_room_keys(self, signer: Machine, room: VerifiedRoom, change: SignedChange) -> None:
        ref = room.epoch_ref(change.epoch[0] if change.epoch else room.epoch.number)
        for user, sealed in change.sealed.items():
            self.attacker.observe_sealed(sealed, ref.bind("unibus sealed key v1", user))
        epoch: Epoch | None = getattr(read_record(change.record).body, "epoch", None)
        if epoch and epoch.previous:
            self.attacker.observe_room_link(unb64u(epoch.previous), ref, room.epochs[ref.number - 1].commitment)
        if change.epoch:
            self.secrets[signer].add(change.epoch[1])

    def _append(self, signer: Machine, room_id: str, change: SignedChange, members: set[str]) -> None:
        record = self.world.append(change)
        room = self.states[record.log, record.sequence] = deepcopy(self.world.rooms[room_id])
        self.seen[signer, record.log] = record.sequence
        self.members[room_id].append(members)
        self._observe_room_keys(signer, room, change)

    def _active(self, index: int) -> Machine:
        active = [machine for machine in self.machines if machine not in self.revoked]
        return active[index % len(active)]

    def _siblings(self, machine: Machine) -> list[Machine]:
        return [other for other in self.machines if other.user == machine.user]

    def _exclude_revoked(self, machine: Machine) -> None:
        for other in self.revoked.intersection(self._siblings(machine)):
            self.excluded_at.setdefault(other, self.world.directory.head.sequence)

    def _view(
        self, machine: Machine, room: int, withheld: tuple[int, int]
    ) -> tuple[Directory, VerifiedRoom, bytes] | None:
        """Return the logs as `machine` now sees them and the room's key, or None if it may not write there."""
        log, revoked = room_log(self.rooms[room]), self.world.directory.devices[machine.id].revoked
        state = self.states[log, max(1, self.seen[machine, log], len(self.world.logs[log]) - withheld[1])]
        assert isinstance(state, VerifiedRoom)
        newest = self.world.directory.head.sequence if revoked is None else revoked - 1
        sequence = max(self.seen[machine, DIRECTORY], state.directory_sequence, newest - withheld[0])
        sequence = min(number for name, number in self.states if name == DIRECTORY and number >= sequence)
        directory = self.states[DIRECTORY, sequence]
        assert isinstance(directory, Directory)
        if sequence > newest or not state.may_write(machine.user, directory):
            return None
        self.seen[machine, DIRECTORY], self.seen[machine, log] = sequence, state.head.sequence
        sealed = [key for number, key in self.world.sealed[log, machine.user] if number <= state.head.sequence][-1]
        user_key, epoch = machine.keys.get(directory, state.epoch.directory_sequence), state.epoch
        key = open_sealed(user_key, machine.user, sealed, state.epoch_ref(epoch.number), epoch.commitment)
        return directory, state, key

    @rule(by=INDEX, recovery=st.booleans())
    def add_device(self, by: int, recovery: bool) -> None:
        signer = self._active(by)
        with suppress(*REFUSED):
            self._track(signer.add(None if recovery else f"device-{len(self.machines)}"))
            self._after_directory_record(signer)
            self._observe_user_key(signer.user, [signer, self.machines[-1]])

    @rule(by=INDEX, target_index=INDEX)
    def revoke_device(self, by: int, target_index: int) -> None:
        """Revoke a device; or, if there is none, replace the key after a lock."""
        signer, seed, directory = self._active(by), self.world.random(32), self.world.directory
        others = {device.id for device in directory.active_devices(signer.user)} - {signer.id}
        targets = [machine for machine in self.machines if machine.id in others]
        targets = targets and [targets[target_index % len(targets)]]
        if targets or signer.user in directory.exposed:
            signer.append(signer.revocation(*targets, seed=seed))
            self.revoked.update(targets)
            self._after_rekey(signer, seed)

    @rule(by=INDEX)
    def replace_recovery_key(self, by: int) -> None:
        key = self.world.directory.recovery_key(self._active(by).user)
        for old in [machine for machine in self.machines if key and machine.id == key.id]:
            new, seed = Machine(self.world), self.world.random(32)
            old.append(old.keys.replace_recovery_key(self.world.directory, new.card_for(old.user), seed))
            self.revoked.add(old)
            self._track(new)
            self._after_rekey(new, seed)  # as the old key is only ever used on the user's behalf

    def _after_rekey(self, signer: Machine, seed: bytes) -> None:
        self.secrets[signer].add(seed)
        self._after_directory_record(signer)
        self._observe_user_key(signer.user, self.machines)
        self._exclude_revoked(signer)

    @rule(index=INDEX, whole_user=st.booleans())
    def lock_or_revoke_user(self, index: int, whole_user: bool) -> None:
        machine = self._active(index)
        if whole_user and machine.user == self.users[0]:
            return  # so that somebody remains
        body = UserRevoke(user=machine.user) if whole_user else UserLock(user=machine.user, devices=[machine.id.nkey])
        with suppress(*REFUSED):
            self.world.append(self.world.signer("ada").sign_directory_record(self.world.directory, body))
            self.states[DIRECTORY, self.world.directory.head.sequence] = deepcopy(self.world.directory)
            self.revoked.update(self._siblings(machine) if whole_user else [machine])
            if whole_user:
                self._exclude_revoked(machine)

    @rule(by=INDEX, room=ROOM, user=st.integers(0, 2), withheld=WITHHELD)
    def add_member(self, by: int, room: int, user: int, withheld: tuple[int, int]) -> None:
        signer, added = self.machines[by % len(self.machines)], self.users[user]
        if view := self._view(signer, room, (withheld[0], 0)):
            directory, state, key = view
            with suppress(*REFUSED):
                change = signer.signer.add(state, directory, key, added, "owner")
                self._append(signer, state.id, change, self.members[state.id][-1] | {added})
                if state.history == "shared":
                    self.additions[state.id].append(Addition(added, directory.head.sequence, state.head.sequence + 1))

    @rule(by=INDEX, room=ROOM, user=st.integers(0, 2), withheld=WITHHELD)
    def remove_member(self, by: int, room: int, user: int, withheld: tuple[int, int]) -> None:
        signer, removed = self.machines[by % len(self.machines)], self.users[user]
        if view := self._view(signer, room, (withheld[0], 0)):
            directory, state, key = view
            if removed == signer.user:
                change = signer.signer.sign_room_record(state, directory, RoomLeave(successor=None))
            else:
                change = signer.signer.remove(state, directory, key, removed)
            with suppress(*REFUSED):
                self._append(signer, state.id, change, self.members[state.id][-1] - {removed})

    @rule(by=INDEX, room=ROOM, withheld=WITHHELD, rotate=st.sampled_from([False, False, False, True]))
    def send(self, by: int, room: int, withheld: tuple[int, int], rotate: bool) -> None:
        sender = self.machines[by % len(self.machines)]
        if (view := self._view(sender, room, withheld)) is None:
            return
        directory, state, key = view
        number, sequence = state.epoch.number, state.head.sequence
        if rotate or state.rotation_due(directory):
            change = sender.signer.rotate(state, directory, key)
            assert change.epoch is not None
            number, key = change.epoch
            if state.head == self.world.rooms[state.id].head:
                self._append(sender, state.id, change, self.members[state.id][-1])
            else:
                self._observe_room_keys(sender, state, change)
        ref, content = state.epoch_ref(number), FrameContent(0, state.head, directory.head, (b"secret",))
        frame = seal_frame(sender.identity.signing, key, ref, self.world.random(16), 0, content).data
        self.sent.append(Sent(frame, ref, directory.head.sequence, sequence))

    def _is_excluded(self, machine: Machine, sent: Sent) -> bool:
        def is_revoked_at(sequence: int) -> bool:
            return self.excluded_at.get(machine, sequence + 1) <= sequence

        # An owner who later adds a user shares the history with each device that the owner believes to be theirs.
        if any(
            item.user == machine.user
            and item.room_sequence > sent.room_sequence
            and not is_revoked_at(item.directory_sequence)
            for item in self.additions[sent.ref.room]
        ):
            return False
        is_member = machine.user in self.members[sent.ref.room][sent.room_sequence]
        return is_revoked_at(sent.directory_sequence) or not is_member

    def _can_decrypt(self, machines: Iterable[Machine], sent: Sent) -> bool:
        for key in self.attacker.closure({secret for machine in machines for secret in self.secrets[machine]}):
            with suppress(FrameInvalidError):
                return open_frame(sent.frame, read_envelope(sent.frame), key, sent.ref).messages == (b"secret",)
        return False

    @invariant()
    def excluded_devices_cannot_decrypt(self) -> None:
        for sent in self.sent:
            excluded = [machine for machine in self.machines if self._is_excluded(machine, sent)]
            assert not self._can_decrypt(excluded, sent), "an excluded device decrypted a frame"


TestExclusionMachine = ExclusionMachine.TestCase
TestExclusionMachine.settings = settings(max_examples=count_examples(25), stateful_step_count=20)


def seal_to_cards(key: bytes, ref: EpochRef, users: Iterable[str], directory: Directory) -> dict[str, bytes]:
    return {user: seal_to(key, ref, user, directory.users[user].card_key) for user in users}


def all_devices(directory: Directory, user: str, without: object) -> dict[object, object]:  # noqa: ARG001 - passed by name
    return {device.id: device.sealing for device in directory.devices_of(user)}


REMOVED_CHECKS: dict[str, dict[str, object]] = {
    "rotate after a rekey": {"unibus.model.room.state.RoomState.holder_has_rekeyed": lambda *_: False},
    "rotate after a member has left": {
        "unibus.model.room.state.RoomState.rotation_due": lambda room, directory: (
            room.holder_has_rekeyed(directory, room.head.sequence, directory.head.sequence)
            or not directory.revoked.keys().isdisjoint(room.holders())
        )
    },
    "seal to no revoked user": {
        "unibus.model.room.state.RoomState.key_recipients": lambda room, *args: room.participants(*args)
    },
    "seal room keys to the newest user key": {"unibus.client._logs.changes._seal": seal_to_cards},
    "seal the user key to no revoked device": {
        "unibus.client._logs.user_keys._sealing_keys": all_devices,
        "unibus.model.directory.device_rules._require_recipients": lambda *_: None,
    },
    "seal the user key to no shared key": {"unibus.crypto.identity.IdentityKeys.device_key": lambda self: self.sealing},
}


def run_example() -> None:
    """Revoke a device, let a member leave and revoke a user, with a message after each."""
    machine = ExclusionMachine()
    steps: list[Callable[[], None]] = [
        lambda: machine.revoke_device(0, 0),
        lambda: machine.remove_member(1, 0, 1, (0, 0)),
        lambda: machine.lock_or_revoke_user(2, whole_user=True),
    ]
    for step in steps:
        step()
        machine.send(0, 0, (0, 0), rotate=False)
        machine.excluded_devices_cannot_decrypt()


def test_example_holds_with_all_checks() -> None:
    run_example()


@pytest.mark.parametrize("check", REMOVED_CHECKS)
def test_invariant_fails_without_a_check(check: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for target, replacement in REMOVED_CHECKS[check].items():
        monkeypatch.setattr(target, replacement)
    with pytest.raises(AssertionError, match="an excluded device decrypted a frame"):
        run_example()
