"""Reading a page of records verifies every signature."""

import pytest

from tests.support.builders import SIGNED_AT, DirectoryBuilder, identity, user
from unibus._errors import MalformedRecordError
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head, digest
from unibus.model.bodies import StrictModel, UserJoin, UserRevoke
from unibus.model.records import DIRECTORY, Record, read_record, read_records, write_record

DIR_BUILDER = DirectoryBuilder()
DIR_BUILDER.admit("bob", "eve")
DIR_BUILDER.apply(DIR_BUILDER.sign_revoke("bob", by="bob"))
DIR_BUILDER.admit("joe")
HEAD = DIR_BUILDER.directory.head


def forged(by: str) -> bytes:
    """Build the log's next record with an invalid signature."""
    signed, _, _ = DIR_BUILDER.sign_revoke("eve", by=by).rpartition(b".")
    return signed + b"." + b64u(bytes(64)).encode()


def sign_after(record: bytes, by: str, body: StrictModel) -> bytes:
    """Sign a record that follows `record`."""
    return write_record(
        identity(by).signing, DIR_BUILDER.bus, DIRECTORY, Head(HEAD.sequence + 1, digest(record)), body, at=SIGNED_AT
    )


REVOKING = UserRevoke(user=user("eve"))
JOINING = UserJoin(invite=user("an invite"), handle="eva", card=identity("eve").card(), proof="A" * 86)


def test_valid_page_matches_single_reads() -> None:
    assert read_records(DIR_BUILDER.records) == [*map(read_record, DIR_BUILDER.records)]
    assert read_records([]) == []


@pytest.mark.parametrize(
    ("by", "following"),
    [
        ("ada", []),
        ("ada", [sign_after(forged("ada"), "ada", REVOKING)]),
        ("ada", [sign_after(forged("ada"), "bob", REVOKING)]),
        ("ada", [DIR_BUILDER.sign("ada", REVOKING)]),
        ("ada", [sign_after(forged("ada"), "ada", REVOKING)[:-86] + b"A" * 86]),
        ("ada", [sign_after(forged("ada"), "ada", REVOKING), b"no record"]),
        ("eve", [sign_after(forged("eve"), "eve", JOINING)]),
    ],
    ids=[
        "last",
        "same signer follows",
        "other signer follows",
        "sibling follows",
        "second forgery follows",
        "garbage follows",
        "join follows",
    ],
)
def test_stops_at_forged_record(by: str, following: list[bytes]) -> None:
    *records, error = read_records([*DIR_BUILDER.records, forged(by), *following])
    assert [record.head.sequence for record in records if isinstance(record, Record)] == [*range(1, HEAD.sequence + 1)]
    assert isinstance(error, MalformedRecordError)
    assert "signature" in error.message
