"""A snapshot can bring in nothing but messages, and one that needs an upgrade is not called invalid."""

import asyncio
import json
import tarfile
import tracemalloc
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.snapshots import (
    CONSUMER,
    CONSUMER_ENTRY,
    END,
    STREAM_HEADER,
    archive_start,
    chunk,
    compress,
    entry,
    entry_header,
    tar,
    varint,
    zeros,
)
from unibus._errors import BackupInvalidError, StorageUnavailableError
from unibus.errors import UpgradeRequiredError
from unibus.model.subjects import STREAM
from unibus.server.broker.process.temporary import restore_stream, temporary_nats, trial_restore
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.snapshots import snapshot
from unibus.server.broker.snapshots.snapshot_check import check_snapshot
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

SUBJECT = b"room.a.msg.sender"
INJECTION = b"room.a.msg.\r\nPUB "
STATE = StreamState(messages=1, bytes=30 + len(SUBJECT) + len(b"frame"), first=1, last=1)
Files = dict[str, bytes]


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Files:
    """The files of a stream with one message. Before 2.15, a snapshot is a tar of these."""
    options = BrokerOptions(tmp_path_factory.mktemp("source"), port=0)

    async def create() -> None:
        async with temporary_nats(options, options.run_dir) as server:
            await rooms_stream.ensure(server.conns, options.max_payload, keep_max_bytes=False)
            await server.conns.core.jetstream().publish(SUBJECT.decode(), b"frame")

    asyncio.run(create())
    directory = options.store_dir / "jetstream" / "CORE" / "streams" / STREAM
    return {name: (directory / name).read_bytes() for name in ("meta.inf", "meta.sum", "msgs/1.blk", "msgs/index.db")}


@pytest.fixture
async def conns(tmp_path: Path) -> AsyncIterator[SystemConnections]:
    async with temporary_nats(BrokerOptions(tmp_path, port=0), tmp_path / "run") as server:
        yield server.conns


async def load(conns: SystemConnections, tmp_path: Path, data: bytes, state: StreamState = STATE) -> StreamState:
    (tmp_path / "snapshot").write_bytes(data)
    return await snapshot.load(conns, tmp_path / "snapshot", state, BrokerOptions(tmp_path))


def archive(subject: bytes = SUBJECT, frame: bytes = b"frame") -> bytes:
    return compress(archive_start(1) + entry(subject, 1, frame) + END)


def archive_with_consumer(_files: Files) -> bytes:
    return compress(archive_start(1, consumer_count=1) + CONSUMER_ENTRY + entry(SUBJECT, 1, b"frame") + END)


def archive_of_zeros(_files: Files) -> bytes:
    messages = (chunk(entry_header(SUBJECT, sequence, 2**18)) + zeros(256) for sequence in range(1, 101))
    return compress(archive_start(100)) + b"".join(messages) + chunk(END)


def tar_with(extra: Files) -> Callable[[Files], bytes]:
    return lambda files: compress(tar((files | extra).items()))


def second_record_injects(record: bytes) -> bytes:
    return record + record.replace(SUBJECT, INJECTION)


def both_formats(files: Files) -> bytes:
    """A tar whose first file has the start of an archive as its name, which is how a server before 2.15 reads it."""
    name = b"NATSARC1\x0a\0\0\0\x02state.json{}" + END
    return compress(tar([(name.decode(), b""), *files.items()]))


@pytest.mark.parametrize(
    ("forge", "message"),
    [
        (archive_with_consumer, "contains a consumer"),
        (tar_with({"obs/spy/meta.inf": json.dumps(CONSUMER).encode(), "obs/spy/meta.sum": b""}), "obs/spy/meta.inf"),
        (tar_with({"msgs/../obs/spy/o.dat": b""}), "obs/spy/o.dat"),
        (tar_with({"meta.key": b"key"}), "meta.key"),
        (lambda files: compress(tar(files.items(), path="obs/spy/meta.inf")), "unexpected file"),
        (lambda files: compress(tar([*files.items(), ("msgs/1.blk", b"")])), "msgs/1.blk"),
        (tar_with({"msgs/2.blk": b"cmp\x01\x01" + STREAM_HEADER + zeros(1)}), "compressed"),
        (lambda files: tar_with({"msgs/1.blk": files["msgs/1.blk"].replace(SUBJECT, INJECTION)})(files), "subject"),
        (lambda files: tar_with({"msgs/2.blk": second_record_injects(files["msgs/1.blk"])})(files), "subject"),
        (both_formats, "cannot read"),
        (archive_of_zeros, "expands to more than"),
    ],
)
async def test_forgery_never_reaches_the_server(
    conns: SystemConnections, files: Files, tmp_path: Path, forge: Callable[[Files], bytes], message: str
) -> None:
    with pytest.raises(BackupInvalidError, match=message):
        await load(conns, tmp_path, forge(files))
    assert await snapshot.current_state(conns) is None


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (archive(frame=b"frames"), "expands to more than"),
        (archive(INJECTION), "subject"),
        (archive(b"room.a.msg.\x7f\r\n"), "subject"),  # nats-server does not list a subject with this byte
    ],
    ids=["larger than declared", "line break", "unlisted"],
)
async def test_forged_message_is_rejected(conns: SystemConnections, tmp_path: Path, data: bytes, message: str) -> None:
    with pytest.raises(BackupInvalidError, match=message):
        await load(conns, tmp_path, data)


@pytest.mark.parametrize(
    "settings",
    [{"republish": {"src": ">", "dest": "dlv.spy"}}, {"sources": [{"name": "KV"}]}, {"mirror": {"name": "KV"}}],
)
async def test_settings_in_a_snapshot_have_no_effect(files: Files, tmp_path: Path, settings: dict[str, object]) -> None:
    meta = json.loads(files["meta.inf"]) | settings | {"subjects": ["spy"]}
    forged = files | {"meta.inf": json.dumps(meta).encode()}
    (tmp_path / "snapshot").write_bytes(compress(tar(forged.items(), mtime="1.5")))
    options = BrokerOptions(tmp_path, port=0)
    assert await restore_stream(options, tmp_path / "snapshot", STATE) == STATE
    async with temporary_nats(options, tmp_path / "restarted") as server:
        config = await server.conns.js.stream_config(STREAM)
    assert config is not None
    expected = rooms_stream.build_config(options.max_payload, allow_batches=True, allow_direct=True)
    assert not rooms_stream.differs(config, expected)
    assert not config.keys() & settings.keys()


def test_tar_may_expand_only_into_half_the_free_space(files: Files, tmp_path: Path) -> None:
    """A member can fill a genuine one with deleted frames that compress well."""
    (path := tmp_path / "snapshot").write_bytes(compress(tar(files.items())) + zeros(20_000))
    assert check_snapshot(path, STATE.bytes, free_bytes=50 * 2**20) is False
    with pytest.raises(BackupInvalidError, match="expands to more than"):
        check_snapshot(path, STATE.bytes, free_bytes=30 * 2**20)


def repeated_zeros(declared: int, actual: int) -> bytes:
    """Return a chunk of a literal, a copy and a long repeat. The check ignores its checksum."""
    body = bytes(4) + varint(declared) + b"\0\0" + b"\x01\x01" + b"\x1d\0" + (actual - 65_545).to_bytes(3, "little")
    return b"\0" + len(body).to_bytes(3, "little") + body


def test_copy_must_not_exceed_its_chunk(tmp_path: Path) -> None:
    (path := tmp_path / "snapshot").write_bytes(STREAM_HEADER + repeated_zeros(512, 2**24))
    with pytest.raises(ValueError, match="invalid copy"):
        check_snapshot(path, STATE.bytes, free_bytes=2**40)


def test_large_file_is_checked_in_pieces(tmp_path: Path) -> None:
    file = tarfile.TarInfo("msgs/1.blk")
    file.size = 256 * 2**20
    (path := tmp_path / "snapshot").write_bytes(compress(file.tobuf()) + repeated_zeros(2**22, 2**22) * 64 + zeros(1))
    tracemalloc.start()
    try:
        assert check_snapshot(path, STATE.bytes, free_bytes=2**40) is False
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 32 * 2**20


async def test_declared_size_must_fit_on_the_disk(tmp_path: Path) -> None:
    (tmp_path / "snapshot").write_bytes(archive())
    with pytest.raises(StorageUnavailableError, match="checking the messages takes 1024 TiB"):
        await trial_restore(tmp_path / "snapshot", replace(STATE, bytes=2**50), None)


async def test_older_server_is_told_to_upgrade(conns: SystemConnections, tmp_path: Path) -> None:
    conns.core.server_info["version"] = "2.14.6"
    with pytest.raises(UpgradeRequiredError, match=r"2\.14\.6 cannot read: upgrade nats-server to 2\.15"):
        await load(conns, tmp_path, archive())


async def test_unknown_format_of_a_newer_server_is_not_invalid(conns: SystemConnections, tmp_path: Path) -> None:
    with pytest.raises(UpgradeRequiredError, match=r"nats-server 2\.99\.0"):
        await load(conns, tmp_path, compress(b"NATSARC2" * 100), replace(STATE, nats_server="2.99.0"))
    assert await load(conns, tmp_path, archive(), replace(STATE, nats_server="2.99.0")) == STATE
