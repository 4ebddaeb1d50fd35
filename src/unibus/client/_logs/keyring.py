"""Caches room keys in memory. Every key is checked against its commitment in the room's signed log.

With shared history, each epoch has a *link*: the previous epoch's key, encrypted with the new epoch's key. A new member
follows the links to get the older keys.
"""

from contextlib import suppress
from copy import copy

from unibus._errors import HistoryUnreadableError, SealedKeyInvalidError, SealedKeyMissingError
from unibus.client._http.api import ControlApi
from unibus.client._logs.replica import LogReplica
from unibus.client._logs.user_keys import UserKeys
from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.roomkey import derive_pairwise_key, follow_link, open_sealed
from unibus.errors import InvalidInputError, NotFoundError, UnibusError
from unibus.model.api.schemas import MAX_PAGE_SIZE, KeysPage
from unibus.model.records import room_log
from unibus.model.room.state import EpochState, RoomState


class Keyring:
    """Keys by room and epoch, fetched when they are first needed."""

    def __init__(self, api: ControlApi, identity: IdentityKeys, replica: LogReplica) -> None:
        self._api = api
        self._replica = replica
        self.user_keys = UserKeys(identity)
        self._keys: dict[tuple[str, int], bytes] = {}
        self._invalid_keys: dict[tuple[str, int], SealedKeyInvalidError] = {}
        self._unreadable: dict[tuple[str, int], tuple[int, UnibusError]] = {}
        """For each epoch that cannot be decrypted: the sequence of the room's head when loading failed, and the error.

        Errors are copied before raising, because a reused exception accumulates tracebacks and keeps their locals
        alive.
        """
        self._announced_keys: dict[str, str] = {}
        replica.on_room_replaced = self._forget_room

    def get_cached(self, room: str, epoch: int) -> bytes | None:
        """Return a cached key, or None."""
        return self._keys.get((room, epoch))

    def add(self, room: str, epoch: int, key: bytes) -> None:
        """Cache a key that this client generated or verified."""
        self._keys[room, epoch] = key

    def clear(self) -> None:
        """Forget all keys."""
        self._keys.clear()
        self._invalid_keys.clear()

    def _forget_room(self, room: str) -> None:
        """Forget a room's keys after a rollback, because the numbers of the lost epochs are given to new keys."""
        for cache in (self._keys, self._invalid_keys, self._unreadable):
            for entry in [entry for entry in cache if entry[0] == room]:
                del cache[entry]

    def offer(self, room: str, sealed: str) -> None:
        """Store an untrusted sealed key from an announcement, to try before fetching one."""
        self._announced_keys[room] = sealed

    def derive_pair_key(self, key: bytes, epoch: EpochState, user: str) -> bytes:
        """Derive from the key of `epoch` the pairwise key shared with `user`. Raises as `UserKeys.get`."""
        directory = self._replica.directory
        sequence = epoch.directory_sequence
        return derive_pairwise_key(
            key, self.user_keys.get(directory, sequence), directory.user_key(user, sequence).public
        )

    async def get_key(self, room: RoomState, epoch: int) -> bytes:
        """Return the key of `epoch`.

        Raises:
            NotFoundError: This identity has left the room, or joined after `epoch` and history is not shared.
            SealedKeyMissingError: The node withholds a key that the log says was sealed to this identity.
            SealedKeyInvalidError: The sealed key does not match the commitment in the log.
            HistoryUnreadableError: A link between a later epoch and this one is invalid.
        """
        key = self.get_cached(room.id, epoch)
        if key is not None:
            return key
        head = room.head.sequence
        failed_at, error = self._unreadable.get((room.id, epoch), (0, None))
        if error is not None and failed_at == head:
            raise copy(error)
        key = await self._load_with_failover(room, epoch)
        if key is not None:
            return key
        source = self._source_epoch(room, epoch)
        if self._is_missing(room, source):
            raise SealedKeyMissingError(
                f"the node withholds the key of epoch {source} of room {room.name!r}; "
                "ask the operator to run `unibus verify`"
            )
        error = self._unreadable_error(room, epoch, source)
        if not self._is_missing(room, room.epoch.number):
            # Keys only arrive with records, so fetching again is pointless until the log grows.
            self._unreadable[room.id, epoch] = head, error
        raise copy(error)

    def _source_epoch(self, room: RoomState, epoch: int) -> int:
        """Return the epoch whose key is needed to get the key of `epoch`.

        With shared history, this is the first epoch from `epoch` on whose key is cached or was sealed to this user.
        """
        if room.history == "shared":
            for number in range(epoch, room.epoch.number + 1):
                if (room.id, number) in self._keys or room.has_key(self._replica.user, number):
                    return number
        return epoch

    def _unreadable_error(self, room: RoomState, epoch: int, source: int) -> UnibusError:
        """Return why the key of `epoch` could not be reached from `source`, its `_source_epoch`."""
        if (room.id, source) in self._keys:
            return self._broken_link_error(room, source)
        return self._invalid_keys.get((room.id, source)) or NotFoundError(
            f"cannot decrypt this part of room {room.name!r}: its key (epoch {epoch}) is from before you joined"
        )

    def _broken_link_error(self, room: RoomState, epoch: int) -> HistoryUnreadableError:
        signer = room.epochs[epoch].signer
        return HistoryUnreadableError(
            f"cannot decrypt the history of room {room.name!r} before key epoch {epoch}: "
            f"{self._replica.directory.handle_of(signer)} signed that epoch with an invalid link to the previous key "
            "(on purpose, or because they were given an invalid key); ask an earlier member for the missing content",
            epoch=epoch,
            signer=signer,
        )

    async def _load_with_failover(self, room: RoomState, epoch: int) -> bytes | None:
        key = await self._load(room, epoch)
        if key is None and self._is_missing(room, self._source_epoch(room, epoch)) and self._api.nodes.can_fail_over:
            # This node may lag behind the one that served the log. Requesting the log up to our head fails over to a
            # node that has caught up.
            await self._api.get_records(room_log(room.id), room.head.sequence, room.head.sequence)
            key = await self._load(room, epoch)
        return key

    async def _load(self, room: RoomState, epoch: int) -> bytes | None:
        if epoch == room.epoch.number and room.id in self._announced_keys:
            with suppress(SealedKeyInvalidError):
                self.add(room.id, epoch, self._unseal(room, epoch, self._announced_keys.pop(room.id)))
        # The newest key leads to all others, unless a link is invalid or history is not shared.
        newest = room.epoch.number if room.history == "shared" else epoch
        if self._is_missing(room, newest):
            await self._fetch(room, newest)
        self._follow_links(room, newest, epoch)
        # If a link was invalid, only the first valid key from `epoch` on can still lead to the key of `epoch`.
        for number in range(epoch, newest):
            if self._is_missing(room, number):
                await self._fetch(room, number)
            if (room.id, number) in self._keys or self._is_missing(room, number):
                break
        self._follow_links(room, newest, epoch)
        return self.get_cached(room.id, epoch)

    def _is_missing(self, room: RoomState, epoch: int) -> bool:
        """Return whether the log says that the key was sealed to this user, but the key has not been received yet."""
        received = (room.id, epoch) in self._keys or (room.id, epoch) in self._invalid_keys
        return not received and room.has_key(self._replica.user, epoch)

    async def get_current_key(self, room: RoomState) -> bytes:
        """Return the key of the epoch that is current at the time of return. See `get_key` for the errors."""
        while True:
            number = room.epoch.number
            key = await self.get_key(room, number)
            if room.epoch.number == number:
                return key

    async def _fetch(self, room: RoomState, first: int) -> None:
        """Fetch a batch of keys, starting with the key of epoch `first`.

        Each batch is one key larger than the room's cache, so the batch size doubles, up to `MAX_PAGE_SIZE`.
        """
        limit = min(1 + sum(room_id == room.id for room_id, _ in (*self._keys, *self._invalid_keys)), MAX_PAGE_SIZE)
        after = room.epochs[first].start_sequence - 1
        for item in (await self._fetch_page(room.id, after, limit)).keys:
            if not after < item.sequence <= room.head.sequence:
                return  # beyond the verified log; fetched again after the next sync
            after = item.sequence
            epoch = room.epoch_at(item.sequence)
            try:
                self._keys[room.id, epoch] = self._unseal(room, epoch, item.sealed)
            except SealedKeyInvalidError as error:
                # One invalid key must not make later epochs unreadable.
                self._invalid_keys[room.id, epoch] = error

    async def _fetch_page(self, room: str, after: int, limit: int) -> KeysPage:
        denied_at: Head | None = None
        while True:
            try:
                return await self._api.get_keys(room_log(room), after, limit)
            except NotFoundError:
                # Check the log. Trusting a 404 would let the node hide all messages whose keys are not cached.
                head = (await self._replica.sync_room(room)).head
                if head == denied_at:
                    return KeysPage(keys=[])
                denied_at = head  # we may have been removed and added again

    def _unseal(self, room: RoomState, epoch: int, text: str) -> bytes:
        try:
            sealed = unb64u(text)
        except InvalidInputError as error:
            raise SealedKeyInvalidError(f"the node returned a malformed sealed key for epoch {epoch}") from error
        user_key = self.user_keys.get(self._replica.directory, room.epochs[epoch].directory_sequence)
        return open_sealed(user_key, self._replica.user, sealed, room.epoch_ref(epoch), room.epochs[epoch].commitment)

    def _follow_links(self, room: RoomState, newest: int, oldest: int) -> None:
        for number in range(newest, oldest, -1):
            key = self._keys.get((room.id, number))
            link = room.epochs[number].previous
            if key is None or link is None or (room.id, number - 1) in self._keys:
                continue
            commitment = room.epochs[number - 1].commitment
            try:
                self._keys[room.id, number - 1] = follow_link(key, room.epoch_ref(number), link, commitment)
            except SealedKeyInvalidError:
                # Newer epochs stay readable. `get_key` reports the broken link when an older one is needed.
                continue
