"""Vectors for invites, joining, role changes, renames, leaving, retention and archiving."""

from tests.support.builders import ANY_DIGEST, AT, Change, RoomStory, Story, identity, user
from tests.vectors.logs import Json, Refusal, bad_cases, good_cases, room_case
from unibus.crypto.encoding import b64u
from unibus.crypto.invites import InviteToken
from unibus.crypto.nkeys import SigningKey
from unibus.errors import (
    ConstraintError,
    ForbiddenError,
    InviteExpiredError,
    InviteRevokedError,
    InviteUnknownError,
    InviteUsedError,
    MalformedRecordError,
    UnibusError,
)
from unibus.model.bodies import (
    InviteCreate,
    InviteWithdraw,
    RoomArchive,
    RoomLeave,
    RoomRename,
    RoomRetention,
    RoomRotate,
    RoomSetRole,
    Strict,
    UserJoin,
    UserRename,
    UserRole,
)
from unibus.model.records import DIRECTORY, room_log, write_record


def change_vectors() -> Json:
    """Build `changes.json`, of the same form as `records.json`."""
    story = Story()
    story.admit("bob", "cyd")
    for name in ("open", "used", "withdrawn"):
        story.take(story.sign("ada", _invitation(name)))
    story.take(story.sign("ada", _invitation("named", "yan")))
    for name, seconds in (("short", 60), ("less short", 61)):
        story.take(story.sign("ada", InviteCreate(invite=_key(name).public, role="member", expires=AT + seconds)))
    story.take(_joining(story, "used", "zoe"))
    story.take(story.sign("ada", InviteWithdraw(invite=_key("withdrawn").public)))
    story.take(story.sign("ada", UserRole(user=user("bob"), role="admin")))
    story.take(story.sign("bob", _invitation("lost")))
    story.take(story.sign("ada", UserRole(user=user("bob"), role="member")))
    story.take(story.sign("bob", UserRename(user=user("bob"), handle="robert")))
    story.take(story.sign("ada", UserRole(user=user("bob"), role="admin")))
    live, closed = RoomStory(story), RoomStory(story, name="closed")
    live.add("bob", "cyd", "zoe")
    for body in (
        RoomSetRole(user=user("zoe"), role="reader"),
        RoomRename(name="operations"),
        RoomRetention(seconds=86_400, bytes=2**20),
    ):
        live.take(_plain(live, "ada", body))
    live.take(_plain(live, "cyd", RoomLeave()))
    live.take(_plain(live, "ada", RoomLeave(successor=user("bob"))))
    closed.take(_plain(closed, "ada", RoomArchive()))
    _later_changes(story)
    left = RoomStory(story, "gus", name="left behind")
    left.take(left.addition("zoe", by="gus", role="reader"))
    story.revoke("gus")
    left.take(_plain(left, "zoe", RoomLeave()))
    return {
        "comment": "Same format as records.json: complete logs, and invalid next records with their error codes.",
        "directory": {
            "bus": story.bus,
            "records": good_cases(story.records),
            "refused": bad_cases(_directory_refusals(story)),
        },
        "rooms": [
            room_case(live, _live_refusals(live)),
            room_case(closed, _closed_refusals(closed)),
            room_case(left, []),
        ],
    }


def _later_changes(story: Story) -> None:
    """Add records that exercise invite expiry and automatic withdrawal."""
    story.at = AT + 361  # late enough to expire the short invite, whatever time the invitee claims
    story.take(story.sign("bob", UserRename(user=user("bob"), handle="robbie")))
    story.take(_joining(story, "less short", "wim"))
    story.at = AT + 10_000  # a member's timestamp expires no invite
    story.take(story.sign("cyd", UserRename(user=user("cyd"), handle="cydney")))
    story.at = AT  # an earlier timestamp does not revive one
    story.admit("gus")
    story.admit("dan", "fay", role="admin")
    story.take(story.sign("dan", _invitation("of who goes")))
    story.take(story.sign("fay", _invitation("of who steps down")))
    story.revoke("dan")
    story.take(story.sign("ada", UserRole(user=user("fay"), role="member")))
    for name in ("late", "too late"):
        story.take(story.sign("ada", _invitation(name, "robert")))
    story.take(_joining(story, "late", "xan", handle="robert", at=AT + 3600))


def _key(name: str) -> SigningKey:
    return SigningKey.from_seed(f"invite {name}".encode().ljust(32, b"."))


def _invitation(name: str, handle: str | None = None) -> InviteCreate:
    return InviteCreate(invite=_key(name).public, role="member", expires=AT + 3600, handle=handle)


def _joining(
    story: Story,
    invite: str,
    name: str,
    *,
    handle: str | None = None,
    at: int = AT,
    proof: str | None = None,
    by: str | None = None,
) -> bytes:
    made = InviteToken(story.bus, _key(invite), "").prove(user(name))
    body = UserJoin(invite=_key(invite).public, handle=handle or name, card=identity(name).card(), proof=proof or made)
    return write_record(identity(by or name).signing, story.bus, DIRECTORY, story.directory.head, body, at=at)


def _directory_refusals(story: Story) -> list[Refusal]:
    another = InviteToken(story.bus, _key("open"), "").prove(user("eve"))
    mistyped = InviteCreate.model_construct(invite="U" + "A" * 55, role="member", expires=AT + 3600, handle=None)
    cyds = InviteCreate(invite=user("cyd"), role="member", expires=AT + 3600)
    over = InviteCreate(invite=_key("another").public, role="member", expires=story.at)

    def join(why: str, error: type[UnibusError], invite: str, **how: object) -> Refusal:
        return (why, _joining(story, invite, "yan", **how), error)  # type: ignore[arg-type]  # of _joining's names

    def by(who: str, why: str, body: Strict, error: type[UnibusError]) -> Refusal:
        return (why, story.sign(who, body), error)

    return [
        join("an unknown invite", InviteUnknownError, "unheard of"),
        join("an invite that was used", InviteUsedError, "used"),
        join("an invite that was withdrawn", InviteRevokedError, "withdrawn"),
        join("an invite of somebody who was no admin for a while", InviteRevokedError, "lost"),
        join("an invite of an admin who was revoked", InviteRevokedError, "of who goes"),
        join("an invite of an admin who is a member now", InviteRevokedError, "of who steps down"),
        join("an expired invite", InviteExpiredError, "open", at=AT + 3601),
        join("an invite expired by an admin's later record", InviteExpiredError, "short"),
        join("a proof for somebody else", ForbiddenError, "open", proof=another),
        join("an all-zero proof", ForbiddenError, "open", proof=b64u(bytes(64))),
        join("a card that belongs to another signer", ForbiddenError, "open", by="eve"),
        join("another handle than the invite's", ConstraintError, "named", handle="yanna"),
        join("the invite's handle, which somebody took since", ConstraintError, "too late", handle="robert"),
        join("a handle that is taken", ConstraintError, "open", handle="zoe"),
        join(
            "a handle that was somebody else's, which the invite does not give", ConstraintError, "open", handle="bob"
        ),
        ("somebody who is on the bus already", _joining(story, "open", "bob", handle="bobby"), ConstraintError),
        by("cyd", "a member invites", _invitation("another"), ForbiddenError),
        by("ada", "an invite with a key that was used before", _invitation("withdrawn"), ConstraintError),
        by("ada", "an invite with a user's key", cyds, ConstraintError),
        by("ada", "an invite whose key has another checksum", mistyped, MalformedRecordError),
        by("ada", "an invite that ends as it begins", over, ConstraintError),
        by("ada", "an invite for a handle that is taken", _invitation("another", "zoe"), ConstraintError),
        by("cyd", "a member withdraws an invite", InviteWithdraw(invite=_key("open").public), ForbiddenError),
        by("ada", "an invite is withdrawn that was used", InviteWithdraw(invite=_key("used").public), InviteUsedError),
        by("cyd", "a member renames somebody else", UserRename(user=user("zoe"), handle="zora"), ForbiddenError),
        by("bob", "a handle that is taken by another", UserRename(user=user("bob"), handle="ada"), ConstraintError),
        by(
            "cyd",
            "a member takes a handle that was another's",
            UserRename(user=user("cyd"), handle="bob"),
            ConstraintError,
        ),
        by("ada", "an unknown user is renamed", UserRename(user=user("eve"), handle="eva"), ConstraintError),
        by("ada", "an unknown user is made an admin", UserRole(user=user("eve"), role="admin"), ConstraintError),
        by("cyd", "a member makes an admin", UserRole(user=user("cyd"), role="admin"), ForbiddenError),
        by("ada", "a role that is held already", UserRole(user=user("cyd"), role="member"), ConstraintError),
    ]


def _plain(room: RoomStory, by: str, body: Strict) -> Change:
    story, log = room.story, room_log(room.id)
    return Change(
        write_record(identity(by).signing, story.bus, log, room.state.head, body, at=AT, directory=story.directory.head)
    )


def _live_refusals(room: RoomStory) -> list[Refusal]:
    rows: list[tuple[str, str, Strict, type[UnibusError]]] = [
        ("a former member rotates", "cyd", RoomRotate(epoch=room.epoch(), sealed=ANY_DIGEST), ForbiddenError),
        ("a reader makes themselves owner", "zoe", RoomSetRole(user=user("zoe"), role="owner"), ForbiddenError),
        ("the last owner leaves", "bob", RoomLeave(), ConstraintError),
        ("a non-member leaves", "ada", RoomLeave(), ForbiddenError),
        ("a reader names a successor", "zoe", RoomLeave(successor=user("bob")), ForbiddenError),
        ("a successor who is not in the room", "bob", RoomLeave(successor=user("cyd")), ConstraintError),
        ("the last owner becomes a member", "bob", RoomSetRole(user=user("bob"), role="member"), ConstraintError),
        ("a reader renames", "zoe", RoomRename(name="mine"), ForbiddenError),
        ("a name with a line break", "bob", RoomRename(name="a\nb"), ConstraintError),
        ("a name that ends with a blank", "bob", RoomRename(name="a "), ConstraintError),
        ("a reader sets retention", "zoe", RoomRetention(), ForbiddenError),
        ("a reader archives", "zoe", RoomArchive(), ForbiddenError),
    ]
    return [(why, _plain(room, by, body).raw, error) for why, by, body, error in rows]


def _closed_refusals(room: RoomStory) -> list[Refusal]:
    return [
        ("a rotation in an archived room", room.rotation().raw, ConstraintError),
        ("an addition to an archived room", room.addition("bob").raw, ConstraintError),
        ("a directory's record", room.story.revocation("bob"), MalformedRecordError),
    ]
