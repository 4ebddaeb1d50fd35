"""Shared setup for the blob tests."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from yarl import URL

from tests.support.internals import context_of
from tests.support.node_options import StartNode
from tests.support.people import Place
from unibus import Client, Room


@dataclass
class Scene:
    """A room with ada as owner, bob as member and rex as reader. Eve is on the bus but not in the room."""

    place: Place
    buses: Mapping[str, Client]
    rooms: Mapping[str, Room]

    @property
    def room(self) -> str:
        return self.rooms["ada"].id

    def held(self, blob: str) -> Path:
        return self.place.data_dir / "blobs" / "held" / self.room / blob

    def kept(self) -> list[str]:
        """List the files in the node's blob store."""
        root = self.place.data_dir / "blobs"
        return sorted(str(path.relative_to(root)) for path in root.rglob("*") if path.is_file())

    async def ask(
        self, who: str, method: str, what: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> tuple[int, Mapping[str, str], bytes]:
        """Send a signed request below the room's `/blobs` path and return status, headers and body."""
        target = URL(f"/v1/rooms/{self.room}/blobs{what}", encoded=True)
        async with context_of(self.buses[who]).api.exchange(method, target, body, headers) as answer:
            return answer.status, answer.headers, await answer.read()


@asynccontextmanager
async def blob_scene(start_node: StartNode, data_dir: Path) -> AsyncIterator[Scene]:
    node = await start_node()
    place = Place(f"http://127.0.0.1:{node.http_port}", data_dir)
    await place.found("bob", "eve", "rex")
    async with (
        place.enter("ada") as ada,
        place.enter("bob") as bob,
        place.enter("eve") as eve,
        place.enter("rex") as rex,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("rex", "reader")
        rooms = {"ada": room, "bob": await bob.room("ops"), "rex": await rex.room("ops")}
        yield Scene(place, {"ada": ada, "bob": bob, "eve": eve, "rex": rex}, rooms)


def names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.iterdir())
