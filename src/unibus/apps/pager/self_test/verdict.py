"""Turns the evidence about each link of an alert's path into one cause, or none. No I/O or clocks."""

from dataclasses import dataclass, replace

from unibus.apps._public_address import AddressResult

MAX_HEARTBEAT_AGE = 360.0  # seconds; a minute more than the gateway waits between two heartbeats
_NOT_PROBED = AddressResult("never-answered")


@dataclass(frozen=True, slots=True)
class Failure:
    """Why alerts cannot arrive.

    Attributes:
        cause: Identifies the failure to programs.
        detail: Sentences for the server's owner. `/healthz` publishes them, so they name no room or source.
    """

    cause: str
    title: str
    detail: str


DISCONNECTED = Failure(
    "bus",
    "No connection to the message server",
    "The service that stores messages (the node) does not respond, or refuses this device.",
)
UNREADABLE = Failure("reader", "Cannot read a room", "A room cannot be read. Open unibus for details.")
GATEWAY_DOWN = Failure(
    "gateway",
    "The server is not accepting alerts",
    "The service that sources send to (the gateway) does not respond. Restart the server, or see its log.",
)
STORAGE_FULL = Failure(
    "storage",
    "The server's disk is full",
    "There is no space for messages. Free up disk space, or shorten a room's retention (see unibus room list --all).",
)
QUOTA_EXCEEDED = Failure(
    "quota",
    "Your sources have used up their space",
    "Sources have stored more than is still free. Shorten their rooms' retention (see unibus room list --all), "
    "or free up disk space.",
)
TOKENS_MISSING = Failure(
    "tokens",
    "The server has lost its list of sources",
    "The gateway's token file is missing. Restore the file from a backup, or create the sources again.",
)
GATEWAY_UNUSED = Failure(
    "profile",
    "The server does not run your gateway",
    "A server runs only the gateway whose profile is named “gateway”. "
    "Run unibus gateway init with --handle instead of --name.",
)
NOT_DELIVERING = Failure(
    "heartbeat",
    "Alerts are not reaching their rooms",
    "The server's own test message does not arrive. Restart the server, or see its log.",
)
TASK_FAILS = Failure(
    "task",
    "Alerts may be missed",
    "A background task keeps failing with an internal error. Restart unibus, and report the error in its log.",
)
ADDRESS_FAILS = Failure("address", "Sources cannot reach the server", "A request to the public address failed")
CERTIFICATE_EXPIRED = Failure(
    "certificate",
    "The server's certificate has expired",
    "The automatic renewal has failed. Check that the domain leads to the server on ports 80 and 443.",
)
PUSHES_REFUSED = Failure(
    "push",
    "A phone gets no notifications",
    "A push service does not accept a phone's notifications, which stops any pings to an outside monitor. "
    "Open unibus for details. If you no longer use that device, sign it out under Settings.",
)
ROOM_PROBLEM = Failure(  # only `/healthz` and the Server page report this, because it is no outage
    "room",
    "A room's alerts cannot arrive",
    "The sources or the server's operator have lost access to a room. Other rooms are not affected. "
    "Open unibus for details.",
)


@dataclass(frozen=True, slots=True)
class ServerEvidence:
    """What the probes of a whole server have found. The defaults mean that nothing is known to be wrong.

    Attributes:
        gateway_reasons: The reasons for which the gateway calls itself unhealthy, or None if it does not respond.
        is_disk_full: Whether the disk of the server's own node has only the reserve for revocations left.
        has_unused_gateway: Whether the server has no gateway, while one in another profile has never been started.
    """

    address: AddressResult = _NOT_PROBED
    has_certificate_expired: bool = False
    gateway_reasons: frozenset[str] | None = frozenset()
    is_disk_full: bool = False
    are_tokens_missing: bool = False
    has_unused_gateway: bool = False

    def for_hosted_user(self) -> ServerEvidence:
        """Keep only what shows that the gateway has stopped, and so that nothing watches the user's checks."""
        reasons = self.gateway_reasons
        return ServerEvidence(gateway_reasons=None if reasons is None else reasons - {"room-lost"})


@dataclass(frozen=True, slots=True)
class Evidence:
    """Everything that the verdict depends on.

    Attributes:
        failing_room: The name of a room that the pager cannot read, if there is any.
        heartbeat_age: The seconds since the last heartbeat of the server's gateway, or None if none is expected.
        has_failing_task: Whether a background task of the web interface has recently had an internal error.
    """

    is_disconnected: bool = False
    failing_room: str | None = None
    server: ServerEvidence = ServerEvidence()
    heartbeat_age: float | None = None
    pushes_work: bool = True
    has_failing_task: bool = False


def find_failure(evidence: Evidence) -> Failure | None:
    """Return why alerts cannot arrive, or None if they can. A cause comes before the failures that follow from it."""
    server = evidence.server
    reasons = server.gateway_reasons or frozenset()
    is_heartbeat_late = evidence.heartbeat_age is not None and evidence.heartbeat_age > MAX_HEARTBEAT_AGE
    address_detail = f"{ADDRESS_FAILS.detail}: {server.address.cause}."
    rules = [
        (server.is_disk_full, STORAGE_FULL),  # a client that cannot save its state counts as disconnected
        (evidence.is_disconnected, DISCONNECTED),
        (server.are_tokens_missing, TOKENS_MISSING),
        (server.has_unused_gateway, GATEWAY_UNUSED),
        (server.gateway_reasons is None, GATEWAY_DOWN),
        ("storage-full" in reasons, STORAGE_FULL),
        ("quota-exceeded" in reasons, QUOTA_EXCEEDED),
        (server.has_certificate_expired, CERTIFICATE_EXPIRED),
        (evidence.failing_room is not None, replace(UNREADABLE, title=f"Cannot read {evidence.failing_room}")),
        (is_heartbeat_late or bool(reasons - {"room-lost", "task-failed"}), NOT_DELIVERING),
        (evidence.has_failing_task or "task-failed" in reasons, TASK_FAILS),
        # The address pages later than the failures above, and so must not hide them.
        (server.address.state == "fails", replace(ADDRESS_FAILS, detail=address_detail)),
        (not evidence.pushes_work, PUSHES_REFUSED),
    ]
    return next((failure for applies, failure in rules if applies), None)
