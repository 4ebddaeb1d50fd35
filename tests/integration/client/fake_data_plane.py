"""A fake NATS server that accepts every client and delivers the frames that a test gives it."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager

from tests.support.builders import SIGNED_AT, identity, user
from tests.support.world import World
from unibus.crypto.frames import FrameContent, seal_frame
from unibus.model.subjects import room_messages

INFO = {"server_id": "N", "version": "2.15.1", "max_payload": 2**20, "headers": True, "nonce": "an-honest-nonce"}
IDLE = b"NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: %d\r\nNats-Last-Stream: %d\r\n\r\n"
DeliveryRequest = Mapping[str, object]


class FakeDataPlane:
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
        self.late_batches: list[list[tuple[int, str, bytes]]] = []
        self.requests: list[DeliveryRequest] = []
        self.build_reply: Callable[[DeliveryRequest], Mapping[str, object]] = lambda request: {
            "after": request["after"] or 0
        }

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        subscriptions: dict[str, str] = {}
        writer.write(f"INFO {json.dumps(INFO)}\r\n".encode())
        try:
            while line := await reader.readline():
                match line.decode().split():
                    case ["PING"]:
                        writer.write(b"PONG\r\n")
                    case ["SUB", subject, sid]:
                        subscriptions[subject] = sid
                    case ["PUB" | "HPUB" as operation, subject, *reply, size]:
                        header_size = int(reply.pop()) if operation == "HPUB" else 0
                        data = (await reader.readexactly(int(size) + 2))[header_size:-2]
                        if subject.endswith(".deliver"):
                            self._deliver(subject.split(".")[1], reply[0], json.loads(data), subscriptions, writer)
        except ConnectionError, asyncio.IncompleteReadError:
            pass  # the client disconnected
        finally:
            writer.close()

    def _deliver(
        self,
        recipient: str,
        reply: str,
        request: DeliveryRequest,
        subscriptions: Mapping[str, str],
        writer: asyncio.StreamWriter,
    ) -> None:
        self.requests.append(request)
        response = self.build_reply(request)
        payload = json.dumps(response).encode()
        writer.write(
            f"MSG {reply} {subscriptions[reply.rpartition('.')[0] + '.*']} {len(payload)}\r\n".encode()
            + payload
            + b"\r\n"
        )
        after = response.get("after")
        if not isinstance(after, int):
            return
        sid, consumer_sequence = subscriptions[f"dlv.{recipient}.{request['token']}"], 0
        for batch in (self.frames, *self.late_batches):
            frames = [entry for entry in batch if entry[0] > after]
            for pending, (sequence, sender, frame) in zip(reversed(range(len(frames))), frames, strict=True):
                consumer_sequence, after = consumer_sequence + 1, sequence
                subject, ack = (
                    room_messages(str(request["room"]), sender),
                    f"$JS.ACK.ROOMS.c.1.{sequence}.{consumer_sequence}.1.{pending}",
                )
                writer.write(f"MSG {subject} {sid} {ack} {len(frame)}\r\n".encode() + frame + b"\r\n")
            idle = IDLE % (consumer_sequence, after)
            writer.write(f"HMSG dlv {sid} {len(idle)} {len(idle)}\r\n".encode() + idle + b"\r\n")


@asynccontextmanager
async def serve_data_plane() -> AsyncIterator[FakeDataPlane]:
    """Run a `FakeDataPlane` on a free port."""
    broker = FakeDataPlane()
    async with await asyncio.start_server(broker.serve, "127.0.0.1", 0) as listener:
        broker.port = listener.sockets[0].getsockname()[1]
        yield broker


def build_frame(world: World, room: str, by: str, text: str, counter: int = 0, *, delay: int = 0) -> tuple[str, bytes]:
    """Return a sender's public nkey and a frame with `text`, dated `delay` seconds after the fixed test time."""
    state = world.rooms[room]
    content = FrameContent((SIGNED_AT + delay) * 1000 + counter, state.head, world.directory.head, (text.encode(),))
    session, epoch = by.encode().ljust(16, b"."), state.epoch_ref(state.epoch.number)
    return user(by), seal_frame(identity(by).signing, world.key(room), epoch, session, counter, content).data
