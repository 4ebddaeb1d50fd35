"""Builds the KV engine's section of `/healthz` from JetStream's stream info."""

from collections.abc import Mapping
from typing import Any

from unibus.model.health import StoreStatus

ENOUGH = 3
"""Replicas needed to survive the loss of one node."""
_SILENT = 5_000_000_000  # nanoseconds
_BEHIND = 100  # operations


def describe(
    info: Mapping[str, Any] | None, refusal: str | None, applied: int, *, durable: bool, pruned_until: int | None = None
) -> StoreStatus:
    """Build the store's status. A lag of a few writes is not reported as a problem.

    Args:
        info: The STREAM.INFO response, or None if the request failed.
        stale_reason: Why this node cannot serve, if it cannot.
        applied: The last sequence in the local replica.
        durable: Whether nats-server syncs before acknowledging.
        pruned_until: See `Store.pruned_until`.
    """
    reasons = [refusal] if refusal else []
    if info is None:
        reasons += [] if refusal else ["the cluster's record bucket is not responding"]
        return StoreStatus(
            engine="kv", durable=durable, quorum=False, reasons=reasons, claims_pruned_until=pruned_until
        )
    replicas = int(info["config"]["num_replicas"])
    cluster = info.get("cluster") or {}
    others = cluster.get("replicas") or []
    leader = cluster.get("leader") or None
    current = len([peer for peer in others if peer.get("current") and not peer.get("offline")]) + 1
    if missing := [str(peer["name"]) for peer in others if _missing(peer)]:
        reasons.append(f"offline or lagging replicas: {', '.join(sorted(missing))}")
    if (placed := len(others) + 1) < replicas and refusal is None:
        reasons.append(f"records need {replicas} replicas but only {placed} nodes store them: add a node")
    return StoreStatus(
        engine="kv",
        durable=durable,
        replicas=replicas,
        current_replicas=current,
        leader=leader,
        quorum=refusal is None,
        lag=max(0, int(info["state"]["last_seq"]) - applied),
        ha=min(replicas, placed) >= ENOUGH,
        reasons=reasons,
        claims_pruned_until=pruned_until,
    )


def _missing(peer: Mapping[str, Any]) -> bool:
    late = peer.get("active", 0) > _SILENT or peer.get("lag", 0) > _BEHIND
    return bool(peer.get("offline")) or (late and not peer.get("current"))
