"""Builds the notifications that users receive when a log has a new record.

A record is included only if nobody but its readers can receive it; see docs/decisions/0033.
"""

from collections.abc import Iterable, Iterator, Mapping

from unibus.crypto.encoding import b64u, dump_json
from unibus.model.records import Record

MAX_INLINE_BYTES = 5120  # with a sealed key, this fits in the 8 KiB that clients accept


def build_announcements(
    users: Iterable[str], record: Record, sealed: Mapping[str, bytes], *, private: bool
) -> Iterator[tuple[str, bytes]]:
    """Yield each user with the JSON that announces the log's new head.

    On a `private` bus it includes the record and the user's sealed key, so that users do not all fetch them at once.
    """
    event: dict[str, object] = {"log": record.log, "sequence": record.sequence, "hash": record.head.hash}
    if private and len(record.raw) <= MAX_INLINE_BYTES:
        event["record"] = record.raw.decode("ascii")
    body = dump_json(event)
    for user in users:
        yield user, dump_json(event | {"sealed": b64u(sealed[user])}) if private and user in sealed else body
