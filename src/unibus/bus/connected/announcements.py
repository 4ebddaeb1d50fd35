"""What users are told when a log has a new record. Pure.

Must never put a record where others than its readers can hear it; see docs/decisions/0033.
"""

from collections.abc import Iterable, Iterator, Mapping

from pydantic_core import to_json

from unibus.crypto.encoding import b64u
from unibus.model.records import DIRECTORY, Record

LONGEST_OF_DIRECTORY, LONGEST_OF_ROOM = 5120, 1536
"""Bytes of a record that is sent along. Its signer could pad it to 64 KB, which would go to thousands."""


def announcements(
    users: Iterable[str], record: Record, sealed: Mapping[str, bytes], *, private: bool
) -> Iterator[tuple[str, bytes]]:
    """For each of `users`, the JSON that names the log's new head.

    On a `private` bus it has the record and that user's key of `sealed`, so that they need not all fetch them at once.
    """
    told: dict[str, object] = {"log": record.log, "sequence": record.sequence, "hash": record.head.hash}
    if private and len(record.raw) <= (LONGEST_OF_DIRECTORY if record.log == DIRECTORY else LONGEST_OF_ROOM):
        told["record"] = record.raw.decode("ascii")
    body = to_json(told)
    for user in users:
        yield user, to_json(told | {"sealed": b64u(sealed[user])}) if private and user in sealed else body
