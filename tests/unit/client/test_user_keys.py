"""Whatever keys a thief publishes, a recovered user can still open all of their own."""

import pytest

from tests.support.devices import Machine
from tests.support.world import World
from unibus._errors import UserKeyUnreadableError
from unibus.crypto.devices import MAX_LINKED_SEEDS, UserKeyRef, link_seeds, open_seed, seal_seed
from unibus.crypto.encoding import b64u
from unibus.crypto.sealing import SEALED_BYTES


class History:
    """A user with a recovery code and `generations` keys, whose first device has then been stolen."""

    def __init__(self, generations: int) -> None:
        self.world = World()
        self.thief = Machine.new_user(self.world, "owner")
        self.recovery = self.thief.add(None)
        self.keys = self.world.directory.user_keys[self.thief.user]
        for number in range(1, generations):
            self.thief.revoke(self.thief.add(f"old-{number}"))
        self.own_keys = list(self.keys)
        self.own_seeds = {
            key.generation: open_seed(self.recovery.identity, key.sealed[self.recovery.id], self.ref(key.generation))
            for key in self.keys
        }

    def ref(self, generation: int) -> UserKeyRef:
        return UserKeyRef(self.world.bus, self.thief.user, generation)

    def publish(self, links: dict[int, bytes], **fields: object) -> None:
        """As the thief, publish a key with these links, and any other fields replaced."""
        seed, ref = self.world.random(32), self.ref(len(self.keys) + 1)
        body = self.thief.revocation(self.thief.add(f"spare-{ref.generation}"), seed=seed)
        self.thief.append(body.model_copy(update={"previous": b64u(link_seeds(seed, ref, links)), **fields}))

    def check_recovery(self) -> None:
        self.recovery.revoke(self.thief)
        new = self.recovery.add("new")
        for key in [*self.own_keys, self.keys[-1]]:
            assert new.keys.get(self.world.directory, key.sequence).public == key.public


@pytest.mark.parametrize("wrong_seed", [False, True], ids=["garbage", "another seed"])
def test_recovery_after_an_unreadable_key(wrong_seed: bool) -> None:
    history = History(3)
    recovery, public = history.recovery, history.recovery.identity.device_key().public
    sealed = seal_seed(bytes(32), history.ref(4), recovery.id, public) if wrong_seed else bytes(SEALED_BYTES)
    history.publish({}, sealed=dict.fromkeys((history.thief.id.nkey, recovery.id.nkey), b64u(sealed)))
    with pytest.raises(UserKeyUnreadableError):
        recovery.keys.get(history.world.directory, history.keys[-1].sequence)
    history.check_recovery()


@pytest.mark.parametrize("previous", [b"", bytes(52)], ids=["empty", "garbage"])
def test_recovery_after_an_unreadable_link(previous: bytes) -> None:
    history = History(3)
    history.publish({}, previous=b64u(previous))
    history.check_recovery()


def test_recovery_after_a_link_to_wrong_seeds() -> None:
    history = History(3)
    history.publish({0: bytes(32), 2: history.own_seeds[1], 3: bytes(32), 4: bytes(32), 99: bytes(32)})
    history.check_recovery()


def test_recovery_after_more_keys_than_a_link_holds() -> None:
    """Only the thief's last key links to the user's last, so keeping the oldest unlinked keys would lose it."""
    history = History(MAX_LINKED_SEEDS + 2)
    for _ in range(MAX_LINKED_SEEDS):
        history.publish({1: history.own_seeds[1]})
    history.publish(dict([max(history.own_seeds.items())]))
    history.check_recovery()
