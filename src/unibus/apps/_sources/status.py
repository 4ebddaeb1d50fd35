"""What the gateway tells the command line and the web interface: where it listens, and what each token did last.

Only the gateway writes the file. It has times and positions, but no content. All times are Unix seconds.
"""

from pathlib import Path
from typing import Literal

from pydantic import BaseModel

from unibus._util.versions import FileFormat
from unibus.apps._json_file import JsonFile
from unibus.apps._sources.tokens import Budget, Token

_FORMAT = FileFormat(
    "gateway status file", "the sources' last messages and the server's last outage are forgotten", is_disposable=True
)

GatewayReason = Literal[
    "bus-unreachable", "revoked", "room-lost", "storage-full", "quota-exceeded", "task-failed", "other"
]
"""The code of a problem that makes the gateway unhealthy."""


class LastMessage(BaseModel, frozen=True, extra="allow"):
    """The latest message that a token has published."""

    at: float
    room_id: str
    position: str
    id: str


class Activity(BaseModel, frozen=True, extra="allow"):
    """What one token did last. The two times let its check continue without a check file.

    Attributes:
        ping_at: When its last successful ping came.
        failed_at: When its job began to report failures, or 0 after a success.
    """

    message: LastMessage | None = None
    ping_at: float = 0
    failed_at: float = 0

    def since(self, token: Token) -> Activity:
        """Leave out what happened under an earlier token of this name, or before its period was last set."""
        is_own = self.message is not None and self.message.at >= token.created_at
        start = token.heartbeat.set_at if token.heartbeat else float("inf")
        return Activity(
            message=self.message if is_own else None,
            ping_at=self.ping_at if self.ping_at >= start else 0,
            failed_at=self.failed_at if self.failed_at >= start else 0,
        )


class Overrun(BaseModel, extra="allow"):
    """A time during which a token keeps exceeding its budget.

    Attributes:
        room_id: The room that gets the alert.
        token_created_at: Tells the token from a later one with its name.
        refused_at: About when something last did not fit in the budget.
        is_announced: Whether the bus has stored the alert.
    """

    room_id: str
    token_created_at: float
    budget: Budget
    started_at: float
    refused_at: float
    is_announced: bool = False


class GatewayStatus(BaseModel):
    """The file's content.

    Attributes:
        local_url: Where this machine reached the gateway when it last started. Empty if it never has.
        in_server: Whether it then shared its address with the interface and the node.
        available_at: When the server was last known to take pings, or 0 while it has no checks.
        activity: By token name.
        overruns: By token name.
        lost_rooms: By room id, why the gateway cannot use a room, and what to do. Empty while it cannot use the bus.
    """

    local_url: str = ""
    in_server: bool = False
    available_at: float = 0
    activity: dict[str, Activity] = {}
    overruns: dict[str, Overrun] = {}
    lost_rooms: dict[str, str] = {}

    def activity_of(self, token: Token) -> Activity:
        """Return what this token did last."""
        return self.activity.get(token.name, Activity()).since(token)


class StatusFile(JsonFile[GatewayStatus]):
    """The file beside the gateway's tokens."""

    def __init__(self, path: Path) -> None:
        super().__init__(path, GatewayStatus, _FORMAT)
