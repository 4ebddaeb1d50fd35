"""Summarizes the state of a stream's replicas."""

from dataclasses import dataclass

from nats.js.api import ClusterInfo, StreamInfo


@dataclass(frozen=True, slots=True)
class ReplicationState:
    """The state of a stream's replication.

    Attributes:
        replicas: The configured replica count.
        leader: The name of the leading node, if there is a leader.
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


def replication_state(info: StreamInfo) -> ReplicationState:
    """Summarise a stream's replicas."""
    group = info.cluster or ClusterInfo()
    followers = group.replicas or []
    behind = [follower for follower in followers if not group.leader or not follower.current or follower.offline]
    return ReplicationState(
        replicas=info.config.num_replicas or 1,
        leader=group.leader or None,
        behind=tuple(sorted(follower.name or "" for follower in behind)),
        lag=max((follower.lag or 0 for follower in followers), default=0),
    )
