"""Builds the KV engine's section of `/healthz` from JetStream's stream info."""

from nats.js.api import ClusterInfo, PeerInfo, StreamInfo

from unibus.model.api.health import StoreStatus

MIN_HA_REPLICAS = 3
"""Replicas needed to survive the loss of one node."""
_MAX_IDLE = 5_000_000_000  # nanoseconds
_MAX_LAG = 100  # operations


def build_status(
    info: StreamInfo | None, stale_reason: str | None, applied: int, *, durable: bool, moving: bool = False
) -> StoreStatus:
    """Build the store's status. A lag of a few writes is not reported as a problem.

    Args:
        info: The bucket's stream, or None if the request failed.
        stale_reason: Why this node cannot serve, if it cannot.
        applied: The last sequence in the local replica.
        durable: Whether nats-server syncs before acknowledging.
        moving: Whether replicas are still being added or removed.
    """
    reasons = [stale_reason] if stale_reason else []
    if info is None:
        reasons += [] if stale_reason else ["the cluster's record bucket is not responding"]
        return StoreStatus(engine="kv", durable=durable, quorum=False, reasons=reasons)
    replicas = info.config.num_replicas or 1
    cluster = info.cluster or ClusterInfo()
    peers = cluster.replicas or []
    current = len([peer for peer in peers if peer.current and not peer.offline]) + 1
    if unhealthy := [str(peer.name) for peer in peers if _is_unhealthy(peer)]:
        reasons.append(f"offline or lagging replicas: {', '.join(sorted(unhealthy))}")
    if (node_count := len(peers) + 1) < replicas and stale_reason is None:
        reasons.append(f"records need {replicas} replicas but only {node_count} nodes store them: add a node")
    return StoreStatus(
        engine="kv",
        durable=durable,
        replicas=replicas,
        current_replicas=current,
        leader=cluster.leader or None,
        quorum=stale_reason is None,
        lag=max(0, info.state.last_seq - applied),
        ha=min(replicas, node_count) >= MIN_HA_REPLICAS and not moving,
        reasons=reasons,
    )


def _is_unhealthy(peer: PeerInfo) -> bool:
    lagging = (peer.active or 0) > _MAX_IDLE or (peer.lag or 0) > _MAX_LAG
    return bool(peer.offline) or (lagging and not peer.current)
