"""Reading a page of records verifies every signature."""

import pytest

from tests.support.builders import AT, Story, identity, user
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head, digest
from unibus.errors import MalformedRecordError
from unibus.model.bodies import Strict, UserJoin, UserRename
from unibus.model.records import DIRECTORY, Record, read_record, read_records, write_record

STORY = Story()
STORY.admit("bob", "eve")
STORY.take(STORY.renaming("bob", "robert", by="bob"))
STORY.admit("joe")
HEAD = STORY.directory.head


def made_up(by: str) -> bytes:
    """Build the log's next record with an invalid signature."""
    signed, _, _ = STORY.renaming("eve", "mallory", by=by).rpartition(b".")
    return signed + b"." + b64u(bytes(64)).encode()


def on(record: bytes, by: str, body: Strict) -> bytes:
    """Sign a record that follows `record`."""
    return write_record(
        identity(by).signing, STORY.bus, DIRECTORY, Head(HEAD.sequence + 1, digest(record)), body, at=AT
    )


RENAMING = UserRename(user=user("eve"), handle="eva")
JOINING = UserJoin(invite=user("an invite"), handle="eva", card=identity("eve").card(), proof="A" * 86)


def test_an_honest_log_reads_as_record_by_record() -> None:
    assert read_records(STORY.records) == [*map(read_record, STORY.records)]
    assert read_records([]) == []


@pytest.mark.parametrize(
    ("by", "following"),
    [
        ("ada", []),
        ("ada", [on(made_up("ada"), "ada", RENAMING)]),
        ("ada", [on(made_up("ada"), "bob", RENAMING)]),
        ("ada", [STORY.sign("ada", RENAMING)]),
        ("ada", [on(made_up("ada"), "ada", RENAMING)[:-86] + b"A" * 86]),
        ("ada", [on(made_up("ada"), "ada", RENAMING), b"no record"]),
        ("eve", [on(made_up("eve"), "eve", JOINING)]),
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
def test_a_record_that_its_signer_never_saw_ends_the_log(by: str, following: list[bytes]) -> None:
    *found, error = read_records([*STORY.records, made_up(by), *following])
    assert [record.head.sequence for record in found if isinstance(record, Record)] == [*range(1, HEAD.sequence + 1)]
    assert isinstance(error, MalformedRecordError)
    assert "signature" in error.message
