"""The room keys that this identity can open, each checked against the commitment in the room's signed log.

Keys are kept in memory only. Must never accept a key without a commitment.
"""

from contextlib import suppress
from copy import copy

from unibus.client._http.api import ControlApi
from unibus.client._logs.replica import Replica
from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.crypto.identity import Identity
from unibus.crypto.roomkey import follow_link, open_sealed, pair_key
from unibus.errors import (
    HistoryUnreadableError,
    InvalidInputError,
    NotFoundError,
    SealedKeyInvalidError,
    SealedKeyMissingError,
    UnibusError,
)
from unibus.model.records import room_log
from unibus.model.room import Room
from unibus.model.wire import KeysPage


class Keyring:
    """Keys by room and epoch, fetched when they are first needed."""

    def __init__(self, api: ControlApi, identity: Identity, replica: Replica) -> None:
        self._api = api
        self._replica = replica
        self._identity = identity
        self._keys: dict[tuple[str, int], bytes] = {}
        self._unfit: dict[tuple[str, int], SealedKeyInvalidError] = {}
        self._closed: dict[tuple[str, int], tuple[int, UnibusError]] = {}
        """Epochs that cannot be opened: the number of records in the room when that was found, and why.

        What is raised is a copy: an error that is raised again and again keeps all that its raisers had in hand.
        """
        self._fetched: dict[str, int] = {}
        self._offered: dict[str, str] = {}

    def known(self, room: str, epoch: int) -> bytes | None:
        """The key, if it was opened before."""
        return self._keys.get((room, epoch))

    def add(self, room: str, epoch: int, key: bytes) -> None:
        """Keep a key that this client made itself."""
        self._keys[room, epoch] = key

    def clear(self) -> None:
        """Forget all keys."""
        self._keys.clear()
        self._unfit.clear()
        self._fetched.clear()

    def offer(self, room: str, sealed: str) -> None:
        """Keep the sealed key that was announced last, to try before one is fetched. Anybody may have sent it."""
        self._offered[room] = sealed

    def paired(self, key: bytes, public: bytes) -> bytes:
        """What a room key becomes between this identity and the owner of the public sealing key `public`."""
        return pair_key(key, self._identity, public)

    async def key(self, room: Room, epoch: int) -> bytes:
        """Return the key of `epoch`.

        Raises:
            NotFoundError: This identity has left the room, or joined after `epoch` and history is not shared.
            SealedKeyMissingError: The server withholds a key that the log says was sealed to this identity.
            SealedKeyInvalidError: The sealed key does not match the commitment in the log.
            HistoryUnreadableError: A link between a later epoch and this one is invalid.
        """
        found = self.known(room.id, epoch)
        if found is not None:
            return found
        head = room.head.sequence
        at, why = self._closed.get((room.id, epoch), (0, None))
        if why is not None and at == head:
            raise copy(why)
        found = await self._look_up(room, epoch)
        if found is None and self._lacks(room, self._source_epoch(room, epoch)) and self._api.nodes.several:
            # The node that was asked may be behind the one that showed the room: go on with one that has caught up.
            await self._api.records(room_log(room.id), room.head.sequence, room.head.sequence)
            found = await self._look_up(room, epoch)
        if found is not None:
            return found
        source = self._source_epoch(room, epoch)
        if self._lacks(room, source):
            raise SealedKeyMissingError(f"the server withholds the key of epoch {source} of room {room.name!r}")
        if (room.id, source) in self._keys:
            why = self._broken_link(room, source)
        else:
            why = self._unfit.get((room.id, source)) or NotFoundError(
                f"epoch {epoch} of room {room.name!r} is from before you joined"
            )
        if not self._lacks(room, room.epoch.number):
            # Keys come with records: until there is another one, no frame of this epoch is worth a question.
            self._closed[room.id, epoch] = head, why
        raise copy(why)

    def _source_epoch(self, room: Room, epoch: int) -> int:
        """Return the epoch whose key should lead to that of `epoch`: with shared history, the nearest one we hold."""
        if room.history == "shared":
            for number in range(epoch, room.epoch.number + 1):
                if (room.id, number) in self._keys or room.holds(self._identity.user, number):
                    return number
        return epoch

    def _broken_link(self, room: Room, epoch: int) -> HistoryUnreadableError:
        signer = room.epochs[epoch].signer
        return HistoryUnreadableError(
            f"cannot decrypt the history of room {room.name!r} before key epoch {epoch}: "
            f"{self._replica.directory.handle_of(signer)} signed that epoch with an invalid link to the previous key "
            "(on purpose, or because they were given an invalid key); ask an earlier member for the missing content",
            epoch=epoch,
            signer=signer,
        )

    async def _look_up(self, room: Room, epoch: int) -> bytes | None:
        if epoch == room.epoch.number and room.id in self._offered:
            with suppress(SealedKeyInvalidError):
                self.add(room.id, epoch, self._open(room, epoch, self._offered.pop(room.id)))
        if self.known(room.id, epoch) is None:
            await self._fetch(room)
        self._follow_links(room)
        return self.known(room.id, epoch)

    def _lacks(self, room: Room, epoch: int) -> bool:
        """Whether the log says that the key was sealed to this identity, and the server has not shown it."""
        known = (room.id, epoch) in self._keys or (room.id, epoch) in self._unfit
        return not known and room.holds(self._identity.user, epoch)

    async def current(self, room: Room) -> bytes:
        """The key of the epoch that is current when this returns, also if another began meanwhile. Raises as `key`."""
        while True:
            number = room.epoch.number
            key = await self.key(room, number)
            if room.epoch.number == number:
                return key

    async def _fetch(self, room: Room) -> None:
        while True:
            after = self._fetched.get(room.id, 0)
            page = await self._page(room.id, after)
            for item in page.keys:
                if not after < item.sequence <= room.head.sequence:
                    return  # newer than what was verified of the room: it will be fetched when the room has caught up
                epoch = room.epoch_at(item.sequence)
                try:
                    self._keys[room.id, epoch] = self._open(room, epoch, item.sealed)
                except SealedKeyInvalidError as error:
                    # Whoever sealed it sealed something else. What is sealed later must stay readable.
                    self._unfit[room.id, epoch] = error
                after = self._fetched[room.id] = item.sequence
            if not page.keys or (after >= room.epoch.began and (room.id, room.epoch.number) in self._keys):
                return  # keys come in order, so none is missing before the newest

    async def _page(self, room: str, after: int) -> KeysPage:
        denied: Head | None = None
        while True:
            try:
                return await self._api.keys(room_log(room), after)
            except NotFoundError:
                # The server's word alone would hide all that is under keys not fetched yet.
                head = (await self._replica.sync_room(room)).head
                if head == denied:
                    return KeysPage(keys=[])
                denied = head  # perhaps they had gone, and were taken back

    def _open(self, room: Room, epoch: int, text: str) -> bytes:
        try:
            sealed = unb64u(text)
        except InvalidInputError as error:
            raise SealedKeyInvalidError(
                f"the server shows something else for the sealed key of epoch {epoch}"
            ) from error
        return open_sealed(self._identity, sealed, room.epoch_ref(epoch), room.epochs[epoch].commitment)

    def _follow_links(self, room: Room) -> None:
        for number in range(len(room.epochs), 1, -1):
            key, linked = self._keys.get((room.id, number)), room.epochs[number].previous
            if key is None or linked is None or (room.id, number - 1) in self._keys:
                continue
            committed = room.epochs[number - 1].commitment
            try:
                self._keys[room.id, number - 1] = follow_link(key, room.epoch_ref(number), linked, committed)
            except SealedKeyInvalidError:
                # Newer epochs stay readable. `key` reports the broken link when an older one is needed.
                continue
