"""Shared setup for the blob tests."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from yarl import URL

from tests.support.clients import BusEndpoint
from tests.support.directories import find_files
from tests.support.internals import context_of
from unibus import Client, Room


@dataclass
class BlobScenario:
    """A room with ada as owner, bob as member and rex as reader. Eve is on the bus but not in the room."""

    endpoint: BusEndpoint
    clients: Mapping[str, Client]
    rooms: Mapping[str, Room]
    earlier_files: set[str]

    @property
    def room(self) -> str:
        return self.rooms["ada"].id

    def blob_dir(self, blob: str) -> Path:
        return self.endpoint.data_dir / "blobs" / "committed" / self.room / blob

    def stored_files(self) -> list[str]:
        """List the files in the node's blob store, without those that earlier tests left."""
        return sorted(_blob_files(self.endpoint) - self.earlier_files)

    async def request(
        self, handle: str, method: str, suffix: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> tuple[int, Mapping[str, str], bytes]:
        """Send a signed request below the room's `/blobs` path and return status, headers and body."""
        target = URL(f"/v1/rooms/{self.room}/blobs{suffix}", encoded=True)
        async with context_of(self.clients[handle]).api.stream(method, target, body, headers) as response:
            return response.status, response.headers, await response.read()


@asynccontextmanager
async def blob_scenario(endpoint: BusEndpoint, room_name: str) -> AsyncIterator[BlobScenario]:
    """Create the room on a bus that has the four users."""
    async with (
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("eve") as eve,
        endpoint.connect_as("rex") as rex,
    ):
        room = await ada.create_room(room_name)
        await room.add("bob")
        await room.add("rex", "reader")
        rooms = {"ada": room, "bob": await bob.room(room_name), "rex": await rex.room(room_name)}
        yield BlobScenario(endpoint, {"ada": ada, "bob": bob, "eve": eve, "rex": rex}, rooms, _blob_files(endpoint))


def _blob_files(endpoint: BusEndpoint) -> set[str]:
    root = endpoint.data_dir / "blobs"
    return {str(path.relative_to(root)) for path in find_files(root)}


def list_names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.iterdir())
