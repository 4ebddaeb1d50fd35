"""Summarizes the state of a stream's replicas."""

from dataclasses import dataclass

from nats.js.api import ClusterInfo, StreamInfo


@dataclass(frozen=True, slots=True)
class Copies:
    """The state of a stream's replication.

    Attributes:
        replicas: The configured replica count.
        leader: The leading server, if there is one.
        behind: The followers that are not current; all of them if there is no leader.
        lag: The number of writes that the slowest follower lacks.
    """

    replicas: int
    leader: str | None
    behind: tuple[str, ...]
    lag: int

    @property
    def quorum(self) -> bool:
        """Whether writes can be acknowledged."""
        return self.leader is not None


def read_copies(info: StreamInfo) -> Copies:
    """Summarise a stream's replicas."""
    group = info.cluster or ClusterInfo()
    others = group.replicas or []
    behind = [other for other in others if not group.leader or not other.current or other.offline]
    return Copies(
        replicas=info.config.num_replicas or 1,
        leader=group.leader or None,
        behind=tuple(sorted(other.name or "" for other in behind)),
        lag=max((other.lag or 0 for other in others), default=0),
    )
