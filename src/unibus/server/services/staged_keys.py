"""Holds the sealed keys of a large room in memory, between their upload in batches and the append that stores them.

The first batch reserves space for all of a record's keys, so an upload that has started can always finish.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass

from unibus.errors import RateLimitedError
from unibus.model.api.schemas import MAX_KEYS_PER_REQUEST
from unibus.model.bodies import MAX_ROOM_MEMBERS
from unibus.model.records import Record

MAX_KEYS_PER_USER = 2 * MAX_ROOM_MEMBERS
MAX_KEYS = 10 * MAX_KEYS_PER_USER
"""The limit for all users together. A key takes about 1.4 KB."""
IDLE_TIMEOUT = 60.0
"""Seconds after a record's last batch at which its keys are discarded."""


@dataclass(slots=True)
class _Upload:
    record: Record
    reserved: int
    keys: dict[str, bytes]
    expiry: asyncio.TimerHandle


class StagedKeys:
    """Sealed keys by the record that commits to them. Callers authorize the record and validate the keys."""

    def __init__(self, idle_timeout: float = IDLE_TIMEOUT) -> None:
        self._idle_timeout = idle_timeout
        self._uploads: dict[bytes, _Upload] = {}

    def add(self, record: Record, keys: Mapping[str, bytes], recipients: int) -> None:
        """Hold a batch of keys for a record that has `recipients` keys in total.

        Raises:
            RateLimitedError: The signer or the node has reached its limit.
        """
        upload = self._uploads.get(record.raw)
        if upload is None:
            reserved = max(recipients, MAX_KEYS_PER_REQUEST)  # the minimum limits the number of uploads
            self._check_space(record.signer, reserved)
            upload = self._uploads[record.raw] = _Upload(record, reserved, {}, self._schedule_expiry(record))
        else:
            upload.expiry.cancel()
            upload.expiry = self._schedule_expiry(record)
        upload.keys.update(keys)

    def get(self, record: Record) -> Mapping[str, bytes]:
        """Return the keys that are held for `record`, by recipient."""
        upload = self._uploads.get(record.raw)
        return {} if upload is None else upload.keys

    def discard(self, log: str, length: int) -> None:
        """Discard the keys of all records that can no longer be appended, because `log` has `length` records."""
        for upload in list(self._uploads.values()):
            if upload.record.log == log and upload.record.sequence <= length:
                self._uploads.pop(upload.record.raw).expiry.cancel()

    def _check_space(self, signer: str, keys: int) -> None:
        uploads = self._uploads.values()
        if keys + sum(upload.reserved for upload in uploads if upload.record.signer == signer) > MAX_KEYS_PER_USER:
            raise RateLimitedError("you have too many unfinished key rotations: retry in a minute", retry_after=1.0)
        if keys + sum(upload.reserved for upload in uploads) > MAX_KEYS:
            raise RateLimitedError("the node has too many unfinished key rotations: retry in a minute", retry_after=1.0)

    def _schedule_expiry(self, record: Record) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(self._idle_timeout, self._uploads.pop, record.raw)
