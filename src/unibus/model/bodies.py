"""The body of each record type, and the table of all types. `directory` and `room` decide what is allowed.

All models are strict: an unknown type or field is an error, and never ignored. Later versions add to a log with
`LogNote`, or change its rules with `LogUpgrade`.
"""

from collections.abc import Callable
from typing import Annotated, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field

from unibus.crypto.devices import MAX_LINK_BYTES
from unibus.crypto.encoding import unb64u
from unibus.crypto.nkeys import decode_public
from unibus.crypto.sealing import SEALED_BYTES, check_public
from unibus.errors import InvalidInputError
from unibus.model.numbering import MAX_NUMBER

Role = Literal["admin", "member", "backup"]
InviteRole = Role | Literal["device"]
RoomRole = Literal["owner", "member", "reader"]
History = Literal["shared", "since-join"]
MAX_ROOM_MEMBERS = 500
"""Bounded because a new room key is sealed to every member, and all must fit in one request and one KV message."""


MAX_DEVICES = 10
"""Active devices per user, besides the recovery key. A new user key is sealed to all of them in one record."""
MAX_NOTE_LENGTH = 8192  # base64url characters


def _decodes_with(decode: Callable[[str], object]) -> AfterValidator:
    def validate(text: str) -> str:
        try:
            decode(text)
        except InvalidInputError as error:
            raise ValueError(error.message) from error
        return text

    return AfterValidator(validate)


UserText = Annotated[str, Field(pattern=r"^U[A-Z2-7]{55}$")]
"""A public nkey whose checksum is not verified, for values that are only compared with known keys."""
# Verifies the checksum, so that a log never contains a key that other implementations reject.
UserId = Annotated[UserText, _decodes_with(decode_public)]
# The last base64url character of 16 or 32 bytes has unused bits. They must be zero, or a record could pass validation
# and then fail to decode when it is applied.
Digest = Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]$")]
Salt = Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{21}[AQgw]$")]
Handle = Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9._-]{0,31}$")]
CardText = Annotated[str, Field(max_length=4096)]
InviteProof = Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{85}[AQgw]$")]
SealedSeed = Annotated[str, _decodes_with(lambda text: unb64u(text, size=SEALED_BYTES))]
DeviceKeys = Annotated[list[UserId], Field(min_length=1, max_length=MAX_DEVICES)]


class StrictModel(BaseModel):
    """Base class for immutable, strictly validated wire models."""

    # A CLI command uses few models, so building them lazily saves about 60 ms at startup.
    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, defer_build=True)


class BusCreate(StrictModel):
    """The directory's first record. Its signer becomes the first admin, and its hash is the bus ID."""

    handle: Handle
    card: CardText
    salt: Salt


class UserAdmit(StrictModel):
    """An admin adds the identity in `card` to the bus."""

    handle: Handle
    role: Role
    card: CardText


class UserRevoke(StrictModel):
    """An admin, or the user, permanently revokes an identity. Its handle is never reused."""

    user: UserId


class UserRole(StrictModel):
    """An admin makes a user an admin or a plain member."""

    user: UserId
    role: Role


class InviteCreate(StrictModel):
    """An admin creates a single-use invite that is valid until `expires` (Unix seconds).

    `invite` is its public key; the secret is shared out of band. If `handle` is set, the invitee must use it.
    Any user may create an invite with the role `device`, which only allows a `device.request`.
    """

    invite: UserId
    role: InviteRole
    expires: Annotated[int, Field(ge=0, le=2**40)]
    handle: Handle | None = None


class InviteWithdraw(StrictModel):
    """An admin revokes an unused invite, or a user their own device invite."""

    invite: UserId


class UserJoin(StrictModel):
    """An invitee joins the bus with a self-signed record.

    `proof` is the invite key's signature over the bus and the joining identity (`crypto.invites`), so it cannot be
    reused for another identity.
    """

    invite: UserId
    handle: Handle
    card: CardText
    proof: InviteProof


class DeviceRequest(StrictModel):
    """A new device uses up a device invite to publish its card. This self-signed record grants no access."""

    invite: UserId
    card: CardText
    proof: InviteProof


class DeviceAdd(StrictModel):
    """A device adds another device to its user. Without `name`, the new device is the user's first recovery key.

    `key` is the seed of the current user key, sealed to the key in `card`. A user's first device must register its own
    card in this way before it adds another.
    """

    name: Handle | None = None
    card: CardText
    key: SealedSeed


class UserRekey(StrictModel):
    """A device replaces a user key that `user.lock` has exposed. Subclasses replace the key too.

    `sealing` is the new public key, `sealed` its seed for each remaining device, and `previous` the link to earlier
    seeds.
    """

    sealing: Annotated[str, _decodes_with(lambda text: check_public(unb64u(text)))]
    sealed: dict[UserId, SealedSeed]
    previous: Annotated[str, Field(max_length=MAX_LINK_BYTES * 4 // 3 + 1), _decodes_with(unb64u)]


class DeviceRevoke(UserRekey):
    """A device permanently revokes other devices of its user, and replaces the user key in the same record."""

    devices: DeviceKeys


class RecoveryReplace(UserRekey):
    """The recovery key replaces itself with the one in `card`, and replaces the user key."""

    card: CardText


class UserLock(StrictModel):
    """An admin permanently revokes devices of another user, whose user key is exposed until they replace it."""

    user: UserId
    devices: DeviceKeys


class Epoch(StrictModel):
    """A new room key's number and commitment, plus the link to the previous key if history is shared."""

    number: Annotated[int, Field(ge=1, le=2**32 - 1)]
    commitment: Digest
    previous: Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{64}$")] | None = None


class RoomCreate(StrictModel):
    """The room's first record. Its signer becomes the owner. In a direct room, it also adds the other user."""

    name: Annotated[str, Field(pattern=r"(?s)^(.{0,64}|@.{0,65})$")]  # a direct room's name holds two handles
    salt: Salt
    history: History
    epoch: Epoch
    sealed: Digest


class RoomAdd(StrictModel):
    """An owner adds a user, who is only invited unless the owner is an admin.

    With `since-join` history this starts an epoch. Otherwise the current key is sealed to the user.
    """

    user: UserId
    role: RoomRole
    epoch: Epoch | None = None
    sealed: Digest


class RoomAccept(StrictModel):
    """An invitee becomes a member, with the role of the invitation."""


class RoomRemove(StrictModel):
    """An owner removes another member. This starts an epoch whose key is sealed to the remaining members."""

    user: UserId
    epoch: Epoch
    sealed: Digest


class RoomRotate(StrictModel):
    """A writer starts a new epoch, after a revocation or as routine key rotation."""

    epoch: Epoch
    sealed: Digest


class RoomLeave(StrictModel):
    """A member leaves, or an invitee declines. The last owner names a member as `successor`, who becomes owner.

    The departing member must not know the next key, so the next sender rotates it.
    """

    successor: UserId | None = None


class RoomSetRole(StrictModel):
    """An owner changes a member's role."""

    user: UserId
    role: RoomRole


class RoomRetention(StrictModel):
    """An owner limits the age of messages and blobs (`seconds`) and the messages' size (`bytes`). Null is no limit."""

    seconds: Annotated[int, Field(ge=60, le=2**32)] | None = None
    bytes: Annotated[int, Field(ge=2**16, le=2**50)] | None = None


class RoomDelete(StrictModel):
    """A message's sender or a room owner deletes the message at `offset` in the frame with the id `frame`.

    Without `offset`, the whole frame is deleted, and the node erases the frame stored at `number`. `session` and
    `counter` let readers tell the resulting gap from a frame that the node withholds.
    """

    frame: Annotated[str, Field(pattern=r"^[0-9a-f]{40}$")]
    sender: UserId
    session: Salt
    counter: Annotated[int, Field(ge=0, le=2**32 - 1)]
    number: Annotated[int, Field(ge=1, le=MAX_NUMBER)]
    offset: Annotated[int, Field(ge=0, le=999_999)] | None = None

    @property
    def message_id(self) -> str:
        """The id of the deleted message, or of the frame if all its messages are deleted."""
        return self.frame if self.offset is None else f"{self.frame}-{self.offset}"


class RoomTopic(StrictModel):
    """An owner sets the topic, encrypted under the key of epoch `key_epoch`, which must be the current one."""

    key_epoch: Annotated[int, Field(ge=1, le=2**32 - 1)]
    # A nonce, at most 1,024 bytes, and a tag.
    ciphertext: Annotated[str, Field(min_length=38, max_length=1403), _decodes_with(unb64u)]


class RoomArchive(StrictModel):
    """An owner makes the room permanently read-only."""


class LogNote(StrictModel):
    """Data for later versions, which every version may skip. `name` and `data` never affect any record's validity."""

    name: Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9.-]{0,63}$")]
    data: Annotated[str, Field(max_length=MAX_NOTE_LENGTH), _decodes_with(unb64u)]


class LogUpgrade(StrictModel):
    """An admin or a room's owner raises the level of the rules for everything that follows in this log."""

    level: Annotated[int, Field(ge=2, le=2**16)]


Removal = RoomRemove | RoomSetRole | UserRevoke | UserLock | UserRole | DeviceRevoke
"""The records that a node lets win a race for a log's head, if their signer outranks the other writers."""

_COMMON_TYPES: dict[str, type[StrictModel]] = {"log.note": LogNote, "log.upgrade": LogUpgrade}
DIRECTORY_TYPES: dict[str, type[StrictModel]] = _COMMON_TYPES | {
    "bus.create": BusCreate,
    "user.admit": UserAdmit,
    "user.revoke": UserRevoke,
    "user.role": UserRole,
    "invite.create": InviteCreate,
    "invite.withdraw": InviteWithdraw,
    "user.join": UserJoin,
    "user.lock": UserLock,
    "user.rekey": UserRekey,
    "device.request": DeviceRequest,
    "device.add": DeviceAdd,
    "device.revoke": DeviceRevoke,
    "recovery.replace": RecoveryReplace,
}
ROOM_TYPES: dict[str, type[StrictModel]] = _COMMON_TYPES | {
    "room.create": RoomCreate,
    "room.add": RoomAdd,
    "room.accept": RoomAccept,
    "room.remove": RoomRemove,
    "room.rotate": RoomRotate,
    "room.leave": RoomLeave,
    "room.role": RoomSetRole,
    "room.retention": RoomRetention,
    "room.delete": RoomDelete,
    "room.topic": RoomTopic,
    "room.archive": RoomArchive,
}
