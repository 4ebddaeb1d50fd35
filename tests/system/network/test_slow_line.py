"""The command line at a real 256 kbit/s, with its default timeouts. Nothing is transferred twice."""

import asyncio
import os
import secrets
from pathlib import Path

import pytest

from tests.support.slow_line import Transport, open_slow_line

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500)]
TIMEOUT = 600.0  # seconds
LARGEST_MESSAGE = 999_000  # bytes
MAX_OVERHEAD = 1.25  # for headers, TLS, acknowledgements and lost packets
ADD_MACHINES = """\
import pathlib, unibus.profiles, unibus.sync
with unibus.sync.connect() as client:
    for number in range(300):
        key = unibus.profiles.new_identity(pathlib.Path(f"keys/{number}.nk"))
        client.admin.add_user(f"web-{number}", key.card())
"""


@pytest.mark.parametrize("transport", ["default", "nats", "tls", "ws", "wss"])
async def test_largest_messages_pass_in_both_directions(tmp_path: Path, transport: Transport) -> None:
    first, second = (secrets.token_hex(LARGEST_MESSAGE // 2) for _ in range(2))
    async with asyncio.timeout(TIMEOUT), open_slow_line(tmp_path, transport) as line:
        sent = await line.run_ok("far", "send", "ops", "--whole", stdin=first.encode())
        assert "the bus" not in sent.err
        assert line.count_sent_bytes("far") < MAX_OVERHEAD * LARGEST_MESSAGE

        await line.run_ok("near", "send", "ops", "--whole", stdin=second.encode())
        read = await line.run_ok("far", "tail", "ops", "--since", "start", "--no-follow", "--raw")
        assert (read.out.split(), read.err) == ([first, second], "")
        assert line.count_sent_bytes("near") < MAX_OVERHEAD * 2 * LARGEST_MESSAGE

        latest = await line.run_ok("far", "--json", "tail", "ops", "--latest")
        assert second in latest.out


async def test_spool_does_not_give_up_on_the_largest_message(tmp_path: Path) -> None:
    text = secrets.token_hex(LARGEST_MESSAGE // 2)
    async with asyncio.timeout(TIMEOUT), open_slow_line(tmp_path, "tls") as line:
        sent = await line.run_ok("far", "send", "ops", "--spool", "spool", stdin=f"{text}\nnext\n".encode())
        assert sent.out.startswith("sent 2 messages"), sent


async def test_machine_without_a_cache_reports_at_100_kbit(tmp_path: Path) -> None:
    async with asyncio.timeout(TIMEOUT), open_slow_line(tmp_path, "tls") as line:
        await line.run_python("near", ADD_MACHINES)
        line.set_rate("100kbit")
        sent = await line.run_ok("far", "--state", "new.state", "send", "ops", "--spool", "spool", "report")
        assert sent.out.startswith("sent 1"), sent
        assert line.count_sent_bytes("near") > 1_200_000


@pytest.mark.parametrize("transport", ["default", "tls"])
async def test_file_of_two_parts_passes_in_both_directions(tmp_path: Path, transport: Transport) -> None:
    content = os.urandom(9_000_000)
    async with asyncio.timeout(2 * TIMEOUT), open_slow_line(tmp_path, transport) as line:
        (line.home / "file").write_bytes(content)
        await line.run_ok("far", "blob", "put", "ops", "file")
        assert line.count_sent_bytes("far") < MAX_OVERHEAD * len(content)
        (line.home / "file").unlink()
        await line.run_ok("far", "blob", "get", "ops", "file")
        assert (line.home / "file").read_bytes() == content
        assert line.count_sent_bytes("near") < MAX_OVERHEAD * len(content)


@pytest.mark.parametrize("cut_seconds", [10, 420])
async def test_pipe_and_durable_reader_survive_a_cut(tmp_path: Path, cut_seconds: int) -> None:
    lines = [f"{number} {secrets.token_hex(100)}\n".encode() for number in range(3000)]
    async with asyncio.timeout(TIMEOUT + cut_seconds), open_slow_line(tmp_path, "default") as line:
        reader = await line.start(
            "far", "tail", "ops", "--since", "start", "--durable", "archive", "--at-most-once", "--raw"
        )
        assert reader.stdout is not None
        sender = asyncio.create_task(line.run_ok("far", "send", "ops", "--retry", "1h", stdin=b"".join(lines)))
        received = [await reader.stdout.readline()]
        await line.cut(cut_seconds)
        received += [await reader.stdout.readline() for _ in lines[1:]]
        assert received == lines
        assert (await sender).out.startswith("sent 3000 messages")
        stored = await line.run_ok("near", "tail", "ops", "--since", "start", "--no-follow", "--raw")
        assert (stored.out.encode(), stored.err) == (b"".join(lines), "")
