"""Shared setup for the blob tests."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from yarl import URL

from tests.support.bus import run_bus
from tests.support.clients import BusEndpoint
from tests.support.internals import context_of
from unibus import Client, Room


@dataclass
class BlobScenario:
    """A room with ada as owner, bob as member and rex as reader. Eve is on the bus but not in the room."""

    endpoint: BusEndpoint
    clients: Mapping[str, Client]
    rooms: Mapping[str, Room]

    @property
    def room(self) -> str:
        return self.rooms["ada"].id

    def blob_dir(self, blob: str) -> Path:
        return self.endpoint.data_dir / "blobs" / "committed" / self.room / blob

    def stored_files(self) -> list[str]:
        """List the files in the node's blob store."""
        root = self.endpoint.data_dir / "blobs"
        return sorted(str(path.relative_to(root)) for path in root.rglob("*") if path.is_file())

    async def request(
        self, handle: str, method: str, suffix: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> tuple[int, Mapping[str, str], bytes]:
        """Send a signed request below the room's `/blobs` path and return status, headers and body."""
        target = URL(f"/v1/rooms/{self.room}/blobs{suffix}", encoded=True)
        async with context_of(self.clients[handle]).api.stream(method, target, body, headers) as response:
            return response.status, response.headers, await response.read()


@asynccontextmanager
async def blob_scenario(data_dir: Path) -> AsyncIterator[BlobScenario]:
    async with (
        run_bus(data_dir, users=["ada", "bob", "eve", "rex"]) as endpoint,
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("eve") as eve,
        endpoint.connect_as("rex") as rex,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.add("rex", "reader")
        rooms = {"ada": room, "bob": await bob.room("ops"), "rex": await rex.room("ops")}
        yield BlobScenario(endpoint, {"ada": ada, "bob": bob, "eve": eve, "rex": rex}, rooms)


def list_names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.iterdir())
