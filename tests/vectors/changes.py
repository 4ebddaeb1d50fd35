"""Vectors for invites, joining, role changes, consent, direct rooms, leaving, retention, deletion and archiving."""

from tests.support.builders import (
    ANY_DIGEST,
    SIGNED_AT,
    DirectoryBuilder,
    RoomBuilder,
    SignedChange,
    first_identity,
    salt,
    user,
)
from tests.support.forging import alter_record, header, payload_of, token
from tests.vectors.logs import Json, Rejection, invalid_cases, room_case, valid_cases
from unibus._errors import (
    InviteExpiredError,
    InviteRevokedError,
    InviteUnknownError,
    InviteUsedError,
    MalformedRecordError,
    NameInvalidError,
)
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.invites import DecodedToken
from unibus.crypto.nkeys import SigningKey
from unibus.crypto.roomkey import encrypt_topic
from unibus.errors import ConstraintError, ForbiddenError, UnibusError
from unibus.model.bodies import (
    InviteCreate,
    InviteWithdraw,
    RoomAccept,
    RoomArchive,
    RoomCreate,
    RoomDelete,
    RoomLeave,
    RoomRetention,
    RoomRotate,
    RoomSetRole,
    RoomTopic,
    StrictModel,
    UserJoin,
    UserRole,
)
from unibus.model.records import DIRECTORY, read_record, room_id, room_log, write_record
from unibus.model.room import VerifiedRoom


def change_vectors() -> Json:
    """Build `changes.json`, of the same form as `records.json`."""
    dir_builder = DirectoryBuilder(single_device=True)
    dir_builder.admit("bob", "cyd")
    for name in ("open", "used", "withdrawn"):
        dir_builder.apply(dir_builder.sign("ada", _invitation(name)))
    dir_builder.apply(dir_builder.sign("ada", _invitation("named", "yan")))
    for name, seconds in (("short", 60), ("less short", 61)):
        dir_builder.apply(
            dir_builder.sign("ada", InviteCreate(invite=_key(name).public, role="member", expires=SIGNED_AT + seconds))
        )
    dir_builder.apply(_join_record(dir_builder, "used", "zoe"))
    dir_builder.apply(dir_builder.sign("ada", InviteWithdraw(invite=_key("withdrawn").public)))
    dir_builder.apply(dir_builder.sign("ada", UserRole(user=user("bob"), role="admin")))
    dir_builder.apply(dir_builder.sign("bob", _invitation("lost")))
    dir_builder.apply(dir_builder.sign("ada", UserRole(user=user("bob"), role="member")))
    dir_builder.apply(dir_builder.sign("ada", UserRole(user=user("bob"), role="admin")))
    live, archived = RoomBuilder(dir_builder), RoomBuilder(dir_builder, name="closed")
    live.add("bob", "cyd", "zoe")
    for body in (
        RoomSetRole(user=user("zoe"), role="reader"),
        RoomRetention(seconds=86_400, bytes=2**20),
        _topic(live, 1),
    ):
        live.apply(_sign(live, "ada", body))
    live.apply(_sign(live, "zoe", _deletion("zoe", offset=1)))
    live.apply(_sign(live, "ada", _deletion("cyd")))
    live.apply(_sign(live, "cyd", RoomLeave()))
    live.apply(_sign(live, "ada", RoomLeave(successor=user("bob"))))
    archived.add("zoe")
    archived.add("bob", "cyd", role="reader")
    archived.apply(_sign(archived, "ada", RoomArchive()))
    archived.apply(archived.sign_remove("bob"))
    archived.apply(_sign(archived, "zoe", RoomLeave()))
    archived.apply(_sign(archived, "ada", _deletion("ada")))
    _later_changes(dir_builder)
    ownerless = RoomBuilder(dir_builder, "gus", name="left behind")
    ownerless.apply(ownerless.sign_add("zoe", by="gus", role="reader"))
    ownerless.accept("zoe")
    ownerless.apply(ownerless.sign_add("cyd", by="gus"))
    dir_builder.revoke("gus")
    ownerless.apply(_sign(ownerless, "zoe", RoomLeave()))
    dir_builder.admit("cron", role="backup")
    return {
        "comment": "Same format as records.json: complete logs, and invalid next records with their error codes.",
        "directory": {
            "bus": dir_builder.bus,
            "records": valid_cases(dir_builder.records),
            "invalid": invalid_cases([*_directory_rejections(dir_builder), *_backup_rejections(dir_builder)]),
        },
        "rooms": [
            room_case(live, _live_rejections(live)),
            room_case(archived, _archived_rejections(archived)),
            room_case(ownerless, [("a void invitation", ownerless.sign("cyd", RoomAccept()).raw, ForbiddenError)]),
            _invitation_case(dir_builder),
            _direct_case(dir_builder),
            *_direct_id_cases(dir_builder),
            _invalid_names(dir_builder),
            _topic_cases(dir_builder),
            *_backup_room_cases(dir_builder),
        ],
    }


def _backup_rejections(dir_builder: DirectoryBuilder) -> list[Rejection]:
    link = InviteCreate(invite=_key("link").public, role="device", expires=SIGNED_AT + 60)
    rows: list[tuple[str, str, StrictModel, type[UnibusError]]] = [
        ("a backup user invites a device", "cron", link, ForbiddenError),
        ("a backup user is made a member", "ada", UserRole(user=user("cron"), role="member"), ConstraintError),
        ("a member is made a backup user", "ada", UserRole(user=user("cyd"), role="backup"), ConstraintError),
    ]
    return [(comment, dir_builder.sign(by, body), error) for comment, by, body, error in rows]


def _backup_room_cases(dir_builder: DirectoryBuilder) -> list[Json]:
    """Describe a room that the backup user cannot be added to, and two that cannot be created."""
    room = RoomBuilder(dir_builder, name="no backups")
    cases = [room_case(room, [("a backup user is added", room.sign_add("cron").raw, ConstraintError)])]
    for comment, by, name in (
        ("a backup user creates a room", "cron", "own"),
        ("a direct room with a backup user", "ada", "@ada,cron"),
    ):
        room.records, room.state = (
            [],
            VerifiedRoom(dir_builder.bus, room_id(dir_builder.bus, user(by), salt(name), name)),
        )
        body = RoomCreate(name=name, salt=salt(name), history="shared", epoch=room.epoch("shared"), sealed=ANY_DIGEST)
        cases.append(room_case(room, [(comment, _sign(room, by, body).raw, ConstraintError)]))
    return cases


def _invalid_names(dir_builder: DirectoryBuilder) -> Json:
    """Describe a room without records, and first records that would be valid but for the name."""
    room = RoomBuilder(dir_builder, name="unnamed")
    body = read_record(room.created.raw).body
    room.records, room.state = [], VerifiedRoom(dir_builder.bus, room.id)
    names = {"a name with a line break": "a\nb", "a name that ends with a space": "a "}
    rejections: list[Rejection] = [
        (comment, _sign(room, "ada", body.model_copy(update={"name": name})).raw, ConstraintError)
        for comment, name in names.items()
    ]
    created = room.created.raw
    surrogate = token(header(), dump_json(payload_of(created)).replace(b"unnamed", b"\\ud800"))
    rejections += [
        ("a name of 65 characters", alter_record(created, "body.name", "a" * 65), NameInvalidError),
        ("a lone surrogate as name", surrogate, MalformedRecordError),
        ("a salt of 15 bytes", alter_record(created, "body.salt", b64u(bytes(15))), MalformedRecordError),
    ]
    return room_case(room, rejections)


def _invitation_case(dir_builder: DirectoryBuilder) -> Json:
    """Fay is no longer an admin, so she can only invite. Cyd accepts, bob declines, and zoe does not answer."""
    room = RoomBuilder(dir_builder, "fay", name="by invitation")
    for name in ("ada", "bob", "cyd", "zoe"):
        room.apply(room.sign_add(name, by="fay", role="owner" if name == "zoe" else "member"))
    room.accept("cyd")
    room.apply(room.sign("bob", RoomLeave()))
    room.apply(room.sign_remove("ada", by="fay"))
    rows: list[tuple[str, SignedChange, type[UnibusError]]] = [
        ("accepting twice", room.sign("cyd", RoomAccept()), ForbiddenError),
        ("accepting after declining", room.sign("bob", RoomAccept()), ForbiddenError),
        ("accepting a withdrawn invitation", room.sign("ada", RoomAccept()), ForbiddenError),
        ("an invitee starts an epoch", room.sign_rotate(by="zoe"), ForbiddenError),
        ("a second invitation", room.sign_add("zoe", by="fay"), ConstraintError),
        ("an invitee as successor", room.sign("fay", RoomLeave(successor=user("zoe"))), ConstraintError),
        ("the last owner leaves while another is invited", room.sign("fay", RoomLeave()), ConstraintError),
    ]
    return room_case(room, [(comment, change.raw, error) for comment, change, error in rows])


def _direct_case(dir_builder: DirectoryBuilder) -> Json:
    room = RoomBuilder(dir_builder, "cyd", name="@cyd,zoe")
    room.accept("zoe")
    room.apply(room.sign("cyd", RoomLeave()))
    rows = [
        ("a third user in a direct room", room.sign_add("bob", by="zoe", role="owner")),
        ("a user who left a direct room is added again", room.sign_add("cyd", by="zoe", role="owner")),
        ("a direct room is archived", room.sign("zoe", RoomArchive())),
    ]
    return room_case(room, [(comment, change.raw, ConstraintError) for comment, change in rows])


def _direct_id_cases(dir_builder: DirectoryBuilder) -> list[Json]:
    """Describe an admin's direct room, whose other user is a member at once, and one with an ordinary room's id."""
    room = RoomBuilder(dir_builder, name="@ada,zoe")
    cases = [room_case(room, [("accepting as a member", room.sign("zoe", RoomAccept()).raw, ForbiddenError)])]
    body = read_record(room.records[0]).body
    room.records, room.state = (
        [],
        VerifiedRoom(dir_builder.bus, room_id(dir_builder.bus, user("ada"), salt("@ada,zoe"))),
    )
    return [*cases, room_case(room, [("an id from the creator", _sign(room, "ada", body).raw, ConstraintError)])]


def _later_changes(dir_builder: DirectoryBuilder) -> None:
    """Add records that exercise invite expiry and automatic withdrawal."""
    dir_builder.at = SIGNED_AT + 361  # late enough to expire the short invite, whatever time the invitee claims
    dir_builder.apply(dir_builder.sign("bob", _invitation("later")))
    dir_builder.apply(_join_record(dir_builder, "less short", "wim"))
    dir_builder.at = SIGNED_AT + 10_000  # a member's timestamp expires no invite
    dir_builder.revoke("wim", by="wim")
    dir_builder.at = SIGNED_AT  # an earlier timestamp does not revive one
    dir_builder.admit("gus")
    dir_builder.admit("dan", "fay", role="admin")
    dir_builder.apply(dir_builder.sign("dan", _invitation("of who goes")))
    dir_builder.apply(dir_builder.sign("fay", _invitation("of who steps down")))
    link = InviteCreate(invite=_key("fay's link").public, role="device", expires=SIGNED_AT + 600)
    dir_builder.apply(dir_builder.sign("fay", link))
    dir_builder.revoke("dan")
    dir_builder.apply(dir_builder.sign("ada", UserRole(user=user("fay"), role="member")))
    for name in ("replaced", "late"):
        dir_builder.apply(dir_builder.sign("ada", _invitation(name, "robert")))
    dir_builder.apply(_join_record(dir_builder, "late", "xan", handle="robert", at=SIGNED_AT + 3600))
    dir_builder.apply(dir_builder.sign("ada", _invitation("overtaken", "hal")))
    dir_builder.admit("hal")
    for name, handle in (("lapsed", "ivy"), ("stale", "jon")):
        dir_builder.apply(dir_builder.sign("ada", _invitation(name, handle, seconds=1)))
    dir_builder.apply(dir_builder.sign("ada", _invitation("after a later record", seconds=1)))
    dir_builder.apply(_join_record(dir_builder, "after a later record", "kim"))  # earlier records expire no invite
    dir_builder.at = SIGNED_AT + 2  # another admin may take over an expired reservation
    dir_builder.apply(dir_builder.sign("bob", _invitation("renewed", "ivy")))
    dir_builder.at = SIGNED_AT


def _key(name: str) -> SigningKey:
    return SigningKey.from_seed(f"invite {name}".encode().ljust(32, b"."))


def _invitation(name: str, handle: str | None = None, seconds: int = 3600) -> InviteCreate:
    return InviteCreate(invite=_key(name).public, role="member", expires=SIGNED_AT + seconds, handle=handle)


def _join_record(
    dir_builder: DirectoryBuilder,
    invite: str,
    name: str,
    *,
    handle: str | None = None,
    at: int = SIGNED_AT,
    proof: str | None = None,
    by: str | None = None,
) -> bytes:
    valid_proof = DecodedToken(dir_builder.bus, _key(invite), "").prove(first_identity(name).device)
    body = UserJoin(
        invite=_key(invite).public, handle=handle or name, card=first_identity(name).card(), proof=proof or valid_proof
    )
    return write_record(
        first_identity(by or name).signing, dir_builder.bus, DIRECTORY, dir_builder.directory.head, body, at=at
    )


def _directory_rejections(dir_builder: DirectoryBuilder) -> list[Rejection]:
    eves_proof = DecodedToken(dir_builder.bus, _key("open"), "").prove(first_identity("eve").device)
    mistyped = InviteCreate.model_construct(invite="U" + "A" * 55, role="member", expires=SIGNED_AT + 3600, handle=None)
    with_user_key = InviteCreate(invite=user("cyd"), role="member", expires=SIGNED_AT + 3600)
    expired = InviteCreate(invite=_key("another").public, role="member", expires=dir_builder.at)
    unclean_proof = payload_of(_join_record(dir_builder, "named", "yan"))
    unclean_proof["body"]["proof"] = "A" * 85 + "B"

    def join(comment: str, error: type[UnibusError], invite: str, **overrides: object) -> Rejection:
        return (comment, _join_record(dir_builder, invite, "yan", **overrides), error)  # type: ignore[arg-type]  # of _joining's names

    def by(signer: str, comment: str, body: StrictModel, error: type[UnibusError]) -> Rejection:
        return (comment, dir_builder.sign(signer, body), error)

    return [
        join("an unknown invite", InviteUnknownError, "unheard of"),
        join("an invite that was used", InviteUsedError, "used"),
        join("an invite that was withdrawn", InviteRevokedError, "withdrawn"),
        join("an invite of an admin who was demoted and promoted again", InviteRevokedError, "lost"),
        join("an invite of an admin who was revoked", InviteRevokedError, "of who goes"),
        join("an invite of an admin who is a member now", InviteRevokedError, "of who steps down"),
        join("an expired invite", InviteExpiredError, "open", at=SIGNED_AT + 3601),
        join("an invite expired by an admin's later record", InviteExpiredError, "short"),
        join("a proof for another user", ForbiddenError, "open", proof=eves_proof),
        join("an all-zero proof", ForbiddenError, "open", proof=b64u(bytes(64))),
        (
            "a proof with unused bits set",
            token(header(by="yan"), unclean_proof, by="yan"),
            MalformedRecordError,
        ),
        join("a card that belongs to another signer", ForbiddenError, "open", by="eve"),
        join("another handle than the invite's", ConstraintError, "named", handle="yanna"),
        join("an invite that a later one replaced", InviteRevokedError, "replaced", handle="robert"),
        join("an invite whose handle was given to a card", InviteRevokedError, "overtaken", handle="hal"),
        join("an expired invite that another admin replaced", InviteRevokedError, "lapsed", handle="ivy"),
        join("a handle that another invite reserves", ConstraintError, "open"),
        join("a handle that an expired invite reserves", ConstraintError, "open", handle="jon", at=SIGNED_AT + 400),
        join("a handle that is taken", ConstraintError, "open", handle="zoe"),
        join("a revoked user's handle", ConstraintError, "open", handle="gus"),
        (
            "a user who is already on the bus",
            _join_record(dir_builder, "open", "bob", handle="bobby"),
            ConstraintError,
        ),
        by("cyd", "a member invites", _invitation("another"), ForbiddenError),
        by("ada", "an invite with a key that was used before", _invitation("withdrawn"), ConstraintError),
        by("ada", "an invite with a user's key", with_user_key, ConstraintError),
        by("ada", "an invite whose key has another checksum", mistyped, MalformedRecordError),
        by("ada", "an invite that expires at its creation time", expired, ConstraintError),
        by("ada", "an invite for a handle that is taken", _invitation("another", "zoe"), ConstraintError),
        by("ada", "an invite for a revoked user's handle", _invitation("another", "gus"), ConstraintError),
        by("bob", "an invite for a handle that another admin reserved", _invitation("another", "yan"), ConstraintError),
        ("a card gets a revoked user's handle", dir_builder.sign_admit("eve", handle="gus"), ConstraintError),
        ("a card gets a handle that another admin reserved", dir_builder.sign_admit("ivy"), ConstraintError),
        by("cyd", "a member withdraws an invite", InviteWithdraw(invite=_key("open").public), ForbiddenError),
        by("ada", "a used invite is withdrawn", InviteWithdraw(invite=_key("used").public), InviteUsedError),
        by("ada", "withdrawn twice", InviteWithdraw(invite=_key("withdrawn").public), InviteRevokedError),
        by("ada", "withdrawn after a role change", InviteWithdraw(invite=_key("lost").public), InviteRevokedError),
        by(
            "ada", "withdrawn after a revocation", InviteWithdraw(invite=_key("of who goes").public), InviteRevokedError
        ),
        by(
            "fay",
            "a device invite withdrawn after a role change",
            InviteWithdraw(invite=_key("fay's link").public),
            ForbiddenError,
        ),
        by("ada", "an unknown user is made an admin", UserRole(user=user("eve"), role="admin"), ConstraintError),
        by("cyd", "a member makes an admin", UserRole(user=user("cyd"), role="admin"), ForbiddenError),
        by("ada", "the role that the user already has", UserRole(user=user("cyd"), role="member"), ConstraintError),
    ]


def _sign(room: RoomBuilder, by: str, body: StrictModel) -> SignedChange:
    dir_builder, log = room.builder, room_log(room.id)
    return SignedChange(
        write_record(
            first_identity(by).signing,
            dir_builder.bus,
            log,
            room.state.head,
            body,
            at=SIGNED_AT,
            directory=dir_builder.directory.head,
        )
    )


def _deletion(sender: str, offset: int | None = None) -> RoomDelete:
    return RoomDelete(
        frame="5a" * 20, sender=user(sender), session=b64u(bytes(16)), counter=3, number=17, offset=offset
    )


def _topic(room: RoomBuilder, epoch: int) -> RoomTopic:
    data = encrypt_topic(room.key(epoch), room.state.epoch_ref(epoch), "Plans for the week", bytes(range(12)))
    return RoomTopic(key_epoch=epoch, ciphertext=b64u(data))


def _topic_cases(dir_builder: DirectoryBuilder) -> Json:
    room = RoomBuilder(dir_builder, name="with a topic")
    room.apply(room.sign_rotate())
    room.apply(_sign(room, "ada", _topic(room, 2)))
    short = RoomTopic.model_construct(key_epoch=2, ciphertext="A" * 36)
    unclean = RoomTopic.model_construct(key_epoch=2, ciphertext="A" * 37 + "B")
    late = _deletion("ada").model_copy(update={"counter": 2**32})
    rejections: list[Rejection] = [
        ("a topic under an earlier key", _sign(room, "ada", _topic(room, 1)).raw, ConstraintError),
        ("a topic shorter than a nonce and a tag", _sign(room, "ada", short).raw, MalformedRecordError),
        ("a topic with unused bits set", _sign(room, "ada", unclean).raw, MalformedRecordError),
        ("a deletion with a counter over 32 bits", _sign(room, "ada", late).raw, MalformedRecordError),
    ]
    return room_case(room, rejections)


def _live_rejections(room: RoomBuilder) -> list[Rejection]:
    rows: list[tuple[str, str, StrictModel, type[UnibusError]]] = [
        ("a former member rotates", "cyd", RoomRotate(epoch=room.epoch(), sealed=ANY_DIGEST), ForbiddenError),
        ("a reader makes themselves owner", "zoe", RoomSetRole(user=user("zoe"), role="owner"), ForbiddenError),
        ("the last owner leaves", "bob", RoomLeave(), ConstraintError),
        ("a non-member leaves", "ada", RoomLeave(), ForbiddenError),
        ("a reader names a successor", "zoe", RoomLeave(successor=user("bob")), ForbiddenError),
        ("a successor who is not in the room", "bob", RoomLeave(successor=user("cyd")), ConstraintError),
        ("the last owner becomes a member", "bob", RoomSetRole(user=user("bob"), role="member"), ConstraintError),
        ("a reader sets retention", "zoe", RoomRetention(), ForbiddenError),
        ("a reader deletes another's message", "zoe", _deletion("bob"), ForbiddenError),
        ("a former member deletes their own message", "cyd", _deletion("cyd"), ForbiddenError),
        ("a reader sets the topic", "zoe", _topic(room, 1), ForbiddenError),
        ("a topic under a key that a former member has", "bob", _topic(room, 1), ConstraintError),
        ("a reader archives", "zoe", RoomArchive(), ForbiddenError),
    ]
    return [(comment, _sign(room, by, body).raw, error) for comment, by, body, error in rows]


def _archived_rejections(room: RoomBuilder) -> list[Rejection]:
    return [
        ("a rotation in an archived room", room.sign_rotate().raw, ConstraintError),
        ("a deletion by a reader who could never write", _sign(room, "cyd", _deletion("cyd")).raw, ForbiddenError),
        ("an addition to an archived room", room.sign_add("bob").raw, ConstraintError),
        ("a directory record", room.builder.sign_revoke("bob"), MalformedRecordError),
    ]
