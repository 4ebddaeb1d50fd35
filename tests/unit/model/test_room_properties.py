"""Stateful property test of `Directory` and `VerifiedRoom` against a simple reference model."""

import copy
from collections.abc import Callable
from typing import Any

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from tests.support.builders import (
    SIGNED_AT,
    DirectoryBuilder,
    RoomBuilder,
    SignedChange,
    device,
    identity,
    reduce_room,
    user,
)
from tests.support.hypothesis_examples import count_examples
from unibus.crypto.heads import Head
from unibus.crypto.invites import DecodedToken
from unibus.errors import UnibusError
from unibus.model.bodies import History, InviteCreate, RoomLeave, RoomSetRole, UserJoin, UserRole
from unibus.model.directory import Directory, reduce_directory
from unibus.model.records import Record, read_record
from unibus.model.room import WRITERS, VerifiedRoom

NAMES = st.sampled_from(["ada", "bob", "cyd", "dan", "eve"])
ROLES = st.sampled_from(["owner", "member", "reader"])
BUS_ROLES = st.sampled_from(["admin", "member"])
INVITES = st.sampled_from(["first invite", "second invite"])


def snapshot(state: Directory | VerifiedRoom) -> dict[str, Any]:
    return copy.deepcopy(vars(state))


class MembershipMachine(RuleBasedStateMachine):
    """Random users attempt random changes, and the model tracks the accepted ones."""

    @initialize(history=st.sampled_from(["shared", "since-join"]))
    def begin(self, history: History) -> None:
        self.dir_builder = DirectoryBuilder()
        self.room = RoomBuilder(self.dir_builder, history=history)
        self.admins = {"ada"}
        self.admitted = {"ada"}
        self.revoked: set[str] = set()
        self.invites: dict[str, tuple[str, str]] = {}  # open invites: (inviter, role)
        self.roles = {"ada": "owner"}

    def _try(self, state: Directory | VerifiedRoom, apply: Callable[[], Record]) -> Record | None:
        """Return the record if it is accepted. Otherwise assert that the state is unchanged."""
        before = snapshot(state)
        try:
            return apply()
        except UnibusError:
            assert snapshot(state) == before
            return None

    def _change(self, change: SignedChange) -> Record | None:
        return self._try(self.room.state, lambda: self.room.apply(change))

    def _directory_head(self, lag: int) -> Head | None:
        return self.dir_builder.directory.head_at(max(1, self.dir_builder.directory.head.sequence - lag))

    def _is_active(self, name: str) -> bool:
        return name in self.admitted - self.revoked

    def _demote(self, name: str) -> None:
        self.admins.discard(name)
        self.invites = {key: invite for key, invite in self.invites.items() if invite[0] != name}

    @rule(name=NAMES, by=NAMES, role=BUS_ROLES, handle=NAMES)
    def admit(self, name: str, by: str, role: Any, handle: str) -> None:
        raw = self.dir_builder.sign_admit(name, by=by, role=role, handle=handle)
        if self._try(self.dir_builder.directory, lambda: self.dir_builder.apply(raw)):
            assert by in self.admins
            assert name not in self.admitted
            self.admitted.add(name)
            if role == "admin":
                self.admins.add(name)

    @rule(name=NAMES, by=NAMES)
    def revoke(self, name: str, by: str) -> None:
        if self._try(
            self.dir_builder.directory, lambda: self.dir_builder.apply(self.dir_builder.sign_revoke(name, by=by))
        ):
            assert by in self.admins or by == name
            assert self._is_active(name)
            self.revoked.add(name)
            self._demote(name)

    @rule(name=NAMES, by=NAMES, role=BUS_ROLES)
    def set_role(self, name: str, by: str, role: Any) -> None:
        raw = self.dir_builder.sign(by, UserRole(user=user(name), role=role))
        if self._try(self.dir_builder.directory, lambda: self.dir_builder.apply(raw)):
            assert by in self.admins
            assert self._is_active(name)
            if role == "admin":
                self.admins.add(name)
            else:
                self._demote(name)

    @rule(key=INVITES, by=NAMES, role=BUS_ROLES)
    def invite(self, key: str, by: str, role: Any) -> None:
        raw = self.dir_builder.sign(by, InviteCreate(invite=user(key), role=role, expires=SIGNED_AT + 1))
        if self._try(self.dir_builder.directory, lambda: self.dir_builder.apply(raw)):
            assert by in self.admins
            self.invites[key] = by, role

    @rule(key=INVITES, name=NAMES, proof_for=NAMES)
    def join(self, key: str, name: str, proof_for: str) -> None:
        proof = DecodedToken(self.dir_builder.bus, identity(key).signing, "").prove(device(proof_for))
        body = UserJoin(invite=user(key), handle=name, card=identity(name).card(), proof=proof)
        if self._try(self.dir_builder.directory, lambda: self.dir_builder.apply(self.dir_builder.sign(name, body))):
            _, role = self.invites.pop(key)
            assert proof_for == name
            assert name not in self.admitted
            self.admitted.add(name)
            if role == "admin":
                self.admins.add(name)

    @precondition(lambda self: len(self.room.records) < 30)
    @rule(name=NAMES, by=NAMES, role=ROLES, rekey=st.booleans(), lag=st.integers(0, 2))
    def add(self, name: str, by: str, role: Any, rekey: bool, lag: int) -> None:
        change = self.room.sign_add(name, by=by, role=role, rekey=rekey, directory_head=self._directory_head(lag))
        if self._change(change):
            assert self.roles.get(by) == "owner"
            assert name not in self.roles
            self.roles[name] = role

    @rule(name=NAMES, by=NAMES, lag=st.integers(0, 2))
    def remove(self, name: str, by: str, lag: int) -> None:
        if self._change(self.room.sign_remove(name, by=by, directory_head=self._directory_head(lag))):
            assert self.roles.get(by) == "owner"
            del self.roles[name]
            assert "owner" in self.roles.values()
            assert user(name) not in self.room.state.holders()

    @rule(by=NAMES, successor=st.none() | NAMES, lag=st.integers(0, 2))
    def leave(self, by: str, successor: str | None, lag: int) -> None:
        body = RoomLeave(successor=user(successor) if successor else None)
        if self._change(self.room.sign(by, body, directory_head=self._directory_head(lag))):
            role = self.roles.pop(by)
            if successor:
                assert role == "owner"
                assert successor in self.roles
                self.roles[successor] = "owner"
            assert "owner" in self.roles.values()
            assert self.room.state.rotation_due(self.dir_builder.directory)

    @rule(name=NAMES, by=NAMES, role=ROLES, lag=st.integers(0, 2))
    def set_room_role(self, name: str, by: str, role: Any, lag: int) -> None:
        head = self._directory_head(lag)
        if self._change(self.room.sign(by, RoomSetRole(user=user(name), role=role), directory_head=head)):
            if self.roles[by] != "owner":
                assert (name, role, self.roles[by]) == (by, "owner", "member")
                assert not any(
                    self._is_active(member) for member, member_role in self.roles.items() if member_role == "owner"
                )
            self.roles[name] = role

    @rule(by=NAMES, lag=st.integers(0, 2))
    def rotate(self, by: str, lag: int) -> None:
        if self._change(self.room.sign_rotate(by=by, directory_head=self._directory_head(lag))):
            assert self.roles.get(by) in WRITERS
            if lag == 0:
                assert self._is_active(by)
                members = {user(name) for name in self.roles if self._is_active(name)}
                assert self.room.state.holders() == members

    @rule()
    def replay(self) -> None:
        assert self._change(SignedChange(self.room.records[-1])) is None
        assert (
            self._try(self.dir_builder.directory, lambda: self.dir_builder.apply(self.dir_builder.records[-1])) is None
        )

    @invariant()
    def directory_matches_model(self) -> None:
        directory = self.dir_builder.directory
        active = [entry for entry in directory.users.values() if entry.revoked is None]
        assert {entry.user for entry in active} == {user(name) for name in self.admitted - self.revoked}
        assert {entry.user for entry in active if entry.role == "admin"} == {user(name) for name in self.admins}
        assert self.admins
        assert len({entry.handle for entry in active}) == len(active)
        assert all(directory.by_handle(entry.handle) == entry for entry in active)

    @invariant()
    def room_matches_model(self) -> None:
        state, directory = self.room.state, self.dir_builder.directory
        assert state.members(directory) == {user(n): role for n, role in self.roles.items() if self._is_active(n)}
        assert list(state.epochs) == [epoch.number for epoch in state.epochs.values()]
        assert list(state.epochs) == list(range(1, len(state.epochs) + 1))
        held_by_outsiders = state.holders() - {user(n) for n in self.roles if self._is_active(n)}
        assert state.rotation_due(directory) == bool(held_by_outsiders)
        if not state.rotation_due(directory):
            assert state.holders() == set(state.members(directory))

    @invariant()
    def outsiders_never_get_keys(self) -> None:
        state = self.room.state
        for record in map(read_record, self.room.records):
            epoch = getattr(record.body, "epoch", None)
            if epoch is None:
                continue
            epoch_state = state.epochs[epoch.number]
            assert record.directory is not None
            for holder in state.holders(epoch.number):
                assert any(state.role_at(holder, n) for n in range(epoch_state.start_sequence, state.head.sequence + 1))
                assert self.dir_builder.directory.active_at(holder, record.directory.sequence)

    @invariant()
    def holders_match_recipients(self) -> None:
        state, directory = VerifiedRoom(self.dir_builder.bus, self.room.id), self.dir_builder.directory
        sealed: dict[int, set[str]] = {}
        for record in map(read_record, self.room.records):
            recipients = state.recipients(record, directory)
            state.apply(record, directory)
            sealed.setdefault(state.epoch.number, set()).update(recipients)
        assert {number: self.room.state.holders(number) for number in self.room.state.epochs} == sealed

    def check_departed_holders(self) -> None:
        """Compare the departure and revocation history with a replay of the log."""
        directory, state = self.dir_builder.directory, self.room.state
        replayed, revocations = VerifiedRoom(self.dir_builder.bus, self.room.id), state.holder_revocations(directory)
        for record in map(read_record, self.room.records):
            replayed.apply(record, directory)
            assert state.leaver_held_key(record.sequence) == bool(replayed.holders() - set(replayed.roles))
            first = [None, *(first for since, first in revocations if since <= record.sequence)][-1]
            assert first == min(
                filter(None, (directory.users[member].revoked for member in replayed.holders())), default=None
            )

    def teardown(self) -> None:
        self.check_departed_holders()
        directory = reduce_directory(map(read_record, self.dir_builder.records))
        assert snapshot(directory) == snapshot(self.dir_builder.directory)
        rebuilt = reduce_room(self.dir_builder.bus, self.room.id, map(read_record, self.room.records), directory)
        assert snapshot(rebuilt) == snapshot(self.room.state)


TestMembershipMachine = MembershipMachine.TestCase
TestMembershipMachine.settings = settings(
    max_examples=count_examples(40), stateful_step_count=25, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
