"""What users are told when a log has a new record. Pure.

Must never put a record where others than its readers can hear it; see docs/decisions/0033.
"""

from collections.abc import Iterable, Iterator, Mapping

from unibus.crypto.encoding import b64u, dump_json
from unibus.model.records import Record


def announcements(
    users: Iterable[str], record: Record, sealed: Mapping[str, bytes], *, private: bool
) -> Iterator[tuple[str, bytes]]:
    """For each of `users`, the JSON that names the log's new head.

    On a `private` bus it has the record and that user's key of `sealed`, so that they need not all fetch them at once.
    """
    told: dict[str, object] = {"log": record.log, "sequence": record.sequence, "hash": record.head.hash}
    if private and not record.padded:  # or its signer could have 64 KB go to thousands
        told["record"] = record.raw.decode("ascii")
    body = dump_json(told)
    for user in users:
        yield user, dump_json(told | {"sealed": b64u(sealed[user])}) if private and user in sealed else body
