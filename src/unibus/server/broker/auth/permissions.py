"""Computes a connection's NATS permissions from its grants.

An allow list must never be empty, because nats-server treats that as "allow everything".
"""

from dataclasses import dataclass

from unibus.model import subjects
from unibus.server.broker.settings.cluster import node_local
from unibus.server.services.interfaces import Grants


@dataclass(frozen=True, slots=True)
class Permissions:
    """The subjects that a connection may publish and subscribe to. nats-server rejects all others."""

    publish: tuple[str, ...]
    subscribe: tuple[str, ...]

    def claims(self) -> dict[str, object]:
        """Return the `pub` and `sub` claims of a NATS user JWT."""
        return {"pub": _rule(self.publish), "sub": _rule(self.subscribe)}


ALLOW_ALL = Permissions(publish=(">",), subscribe=(">",))
"""For the `off` mode: all subjects of the members' account, which has no JetStream."""


def permissions_for(grants: Grants, node: str | None = None) -> Permissions:
    """Return a member's permissions: its own sender subjects, requests, replies, deliveries and announcements.

    All readers of a room receive its broadcast signals. A direct signal reaches only its recipient, who needs write
    access in order to reply. In a cluster, `node` is this node's name: nats-server checks permissions after subject
    mapping.
    """
    user = grants.user
    return Permissions(
        publish=(
            *(node_local(subjects.room_messages(room, user), node) for room in grants.write),
            *(subjects.room_signals(room, user, "*") for room in grants.write),
            node_local(subjects.control(user, subjects.DELIVER), node),
            *(node_local(subject, node) for subject in subjects.FLOW_CONTROL),
        ),
        subscribe=(
            f"{subjects.inbox_prefix(user)}.>",
            subjects.delivery(user, "*"),
            subjects.events(user),
            *(subjects.room_signals(room) for room in grants.read),
            *(subjects.room_signals(room, "*", user) for room in grants.write),
        ),
    )


def _rule(allowed: tuple[str, ...]) -> dict[str, list[str]]:
    return {"allow": list(allowed)} if allowed else {"deny": [">"]}
