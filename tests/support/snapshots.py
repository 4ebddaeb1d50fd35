"""Builds JetStream snapshots by hand, in the archive format of nats-server 2.15 and the tar format of older ones."""

import io
import json
import tarfile
from collections.abc import Iterable

STREAM_HEADER = b"\xff\x06\0\0S2sTwO"
END = bytes(5)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def chunk(data: bytes, compressed: bytes | None = None) -> bytes:
    """Return an S2 chunk for `data`. `compressed` is its encoding, if it has one."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    crc ^= 0xFFFFFFFF
    checksum = ((crc >> 15 | crc << 17) + 0xA282EAD8 & 0xFFFFFFFF).to_bytes(4, "little")
    body = checksum + (data if compressed is None else varint(len(data)) + compressed)
    return bytes([compressed is None]) + len(body).to_bytes(3, "little") + body


def zeros(kibibytes: int) -> bytes:
    """Return chunks that expand to this many KiB of zeros: each has a literal, a copy and a repeat."""
    return chunk(bytes(1024), b"\0\0" + b"\x01\x01" + b"\x19\0" + (1019 - 260).to_bytes(2, "little")) * kibibytes


def entry_header(name: bytes, sequence: int, size: int) -> bytes:
    return b"".join(map(varint, (len(name), 2 * 10**18, sequence, 0, size))) + name


def entry(name: bytes, sequence: int, data: bytes) -> bytes:
    return entry_header(name, sequence, len(data)) + data


CONSUMER = {"durable_name": "spy", "deliver_subject": "dlv.spy", "ack_policy": "none"}
CONSUMER_ENTRY = entry(b"consumers/spy", 0, json.dumps({"config": CONSUMER, "state": {}}).encode())


def archive_start(last: int, **state: object) -> bytes:
    """Return the start of an archive with the messages 1 to `last`."""
    time = "2026-01-01T00:00:00Z"
    fields = {"messages": last, "bytes": 0, "first_seq": 1, "first_ts": time, "last_seq": last, "last_ts": time}
    return b"NATSARC1" + entry(b"state.json", 0, json.dumps(fields | state, separators=(",", ":")).encode())


def tar(files: Iterable[tuple[str, bytes]], **pax_headers: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, data in files:
            info = tarfile.TarInfo(name)
            info.size, info.pax_headers = len(data), pax_headers
            archive.addfile(info, io.BytesIO(data))
    return buffer.getvalue()


def compress(data: bytes) -> bytes:
    return STREAM_HEADER + chunk(data)
