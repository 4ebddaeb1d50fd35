"""Removes an index that nats-server would wrongly trust after a power cut.

Every two minutes, and when it stops, nats-server saves each stream's index with the checksum that ends the stream's
last block. At its start, nats-server trusts the index if the block still ends with that checksum. An empty block's
checksum is eight zeros, and a power cut can leave zeros at the end of a file. nats-server then takes a block with
messages for empty, reuses their sequences, and appends behind the zeros, where it cannot read what it has acknowledged.

Without an index, nats-server reads all blocks and cuts the zeros off, as it does after any other crash.
"""

import logging
import os
from pathlib import Path

from unibus._errors import BrokerUnavailableError, describe_os_error

_CHECKSUM_SIZE = 8
_EMPTY_CHECKSUM = bytes(_CHECKSUM_SIZE)
_log = logging.getLogger(__name__)


def remove_stale_indexes(store_dir: Path) -> None:
    """Check every stream, KV bucket and Raft log of a stopped nats-server. This reads at most 24 bytes of each.

    Raises:
        BrokerUnavailableError: A stale index cannot be removed, so nats-server must not start.
    """
    for index in store_dir.glob("jetstream/*/*/*/msgs/index.db"):
        if not _is_stale(index):
            continue
        try:
            index.unlink()
        except OSError as error:
            raise BrokerUnavailableError(
                f"cannot remove {index}, which a power cut has made invalid: {describe_os_error(error)}"
            ) from error
        _log.warning("repairing the store after a power cut", extra={"removed": str(index)})


def _is_stale(index: Path) -> bool:
    """Return whether the index describes an empty last block, although that block is not empty and ends with zeros."""
    try:
        # The index ends with the block's checksum and then its own.
        if _read_end(index, 2 * _CHECKSUM_SIZE)[:_CHECKSUM_SIZE] != _EMPTY_CHECKSUM:
            return False
        blocks = [path for path in index.parent.glob("*.blk") if path.stem.isdecimal()]
        last_block = max(blocks, key=lambda path: int(path.stem), default=None)
        return last_block is not None and _read_end(last_block, _CHECKSUM_SIZE) == _EMPTY_CHECKSUM
    except OSError:  # nats-server cannot read the file either, and so does not trust the index
        return False


def _read_end(path: Path, size: int) -> bytes:
    with path.open("rb", buffering=0) as file:
        file.seek(max(0, os.fstat(file.fileno()).st_size - size))
        return file.read(size)
