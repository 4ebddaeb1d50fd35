"""A fake NATS server that accepts every client and delivers the frames that a test gives it."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager

from tests.integration.client.world import World
from tests.support.builders import AT, identity, user
from unibus.crypto.frames import Content, seal_frame
from unibus.model.subjects import room_messages

INFO = {"server_id": "N", "version": "2.15.1", "max_payload": 2**20, "headers": True, "nonce": "an-honest-nonce"}
IDLE = b"NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: %d\r\nNats-Last-Stream: %d\r\n\r\n"
Wanted = Mapping[str, object]


class Plane:
    """Implements just enough of the NATS protocol for deliveries.

    Attributes:
        frames: The sequence, sender and bytes of the frames in each delivery.
        late_batches: More frames, each batch following an idle heartbeat, as from a lagging node.
        requests: The delivery requests received.
        build_reply: Returns the reply to a delivery request.
    """

    def __init__(self) -> None:
        self.port = 0
        self.frames: list[tuple[int, str, bytes]] = []
        self.late: list[list[tuple[int, str, bytes]]] = []
        self.asked: list[Wanted] = []
        self.opened: Callable[[Wanted], Mapping[str, object]] = lambda wanted: {"after": wanted["after"] or 0}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heard: dict[str, str] = {}
        writer.write(f"INFO {json.dumps(INFO)}\r\n".encode())
        try:
            while line := await reader.readline():
                match line.decode().split():
                    case ["PING"]:
                        writer.write(b"PONG\r\n")
                    case ["SUB", subject, sid]:
                        heard[subject] = sid
                    case ["PUB" | "HPUB", subject, *reply, size]:
                        data = (await reader.readexactly(int(size) + 2))[:-2]
                        if subject.endswith(".deliver"):
                            self._deliver(subject.split(".")[1], reply[0], json.loads(data), heard, writer)
        except (ConnectionError, asyncio.IncompleteReadError):
            pass  # the client disconnected
        finally:
            writer.close()

    def _deliver(
        self, to: str, reply: str, wanted: Wanted, heard: Mapping[str, str], writer: asyncio.StreamWriter
    ) -> None:
        self.asked.append(wanted)
        answer = self.opened(wanted)
        said = json.dumps(answer).encode()
        writer.write(f"MSG {reply} {heard[reply.rpartition('.')[0] + '.*']} {len(said)}\r\n".encode() + said + b"\r\n")
        after = answer.get("after")
        if not isinstance(after, int):
            return
        sid, place = heard[f"dlv.{to}.{wanted['token']}"], 0
        for part in (self.frames, *self.late):
            shown = [each for each in part if each[0] > after]
            for left, (number, sender, frame) in zip(reversed(range(len(shown))), shown, strict=True):
                place, after = place + 1, number
                subject, ack = (
                    room_messages(str(wanted["room"]), sender),
                    f"$JS.ACK.ROOMS.c.1.{number}.{place}.1.{left}",
                )
                writer.write(f"MSG {subject} {sid} {ack} {len(frame)}\r\n".encode() + frame + b"\r\n")
            idle = IDLE % (place, after)
            writer.write(f"HMSG dlv {sid} {len(idle)} {len(idle)}\r\n".encode() + idle + b"\r\n")


@asynccontextmanager
async def plane() -> AsyncIterator[Plane]:
    """Run a `FakeDataPlane` on a free port."""
    made = Plane()
    async with await asyncio.start_server(made.serve, "127.0.0.1", 0) as listening:
        made.port = listening.sockets[0].getsockname()[1]
        yield made


def said(world: World, room: str, by: str, text: str, counter: int = 0, *, later: int = 0) -> tuple[str, bytes]:
    """Return a sender's public nkey and a frame with `text`, dated `delay` seconds after the fixed test time."""
    state = world.rooms[room]
    content = Content((AT + later) * 1000 + counter, state.head, world.directory.head, (text.encode(),))
    session, epoch = by.encode().ljust(16, b"."), state.epoch_ref(state.epoch.number)
    return user(by), seal_frame(identity(by).signing, world.key(room), epoch, session, counter, content)
