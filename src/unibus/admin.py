"""The types of `Client.admin` and `Client.devices`. Provisional: they may change in a minor release."""

from unibus.client._admin.admin import Admin, DirectorySnapshot
from unibus.client._admin.usage import Connection, ConnectionReport, RoomUsage
from unibus.client._http.health import NodeHealth
from unibus.client._membership.devices import Devices
from unibus.client._membership.review import Change
from unibus.client._membership.revocation import AffectedRoom, Revocation
from unibus.client.values import Invite
from unibus.crypto.invites import InviteToken
from unibus.crypto.recovery import new_recovery_code
from unibus.model.api.damage import Damage, DamageReport
from unibus.model.api.health import (
    BlobStatus,
    BrokerStatus,
    ClusterStatus,
    Health,
    HealthReason,
    HeartbeatStatus,
    HeavyUser,
    HistoryStatus,
    IndexStatus,
    NodeStatus,
    RouteStatus,
    StoreStatus,
    StreamStatus,
    TlsStatus,
)
from unibus.model.api.replicas import ReplicaStatus
from unibus.model.api.schemas import AuditEntry

__all__ = [
    "Admin",
    "AffectedRoom",
    "AuditEntry",
    "BlobStatus",
    "BrokerStatus",
    "Change",
    "ClusterStatus",
    "Connection",
    "ConnectionReport",
    "Damage",
    "DamageReport",
    "Devices",
    "DirectorySnapshot",
    "Health",
    "HealthReason",
    "HeartbeatStatus",
    "HeavyUser",
    "HistoryStatus",
    "IndexStatus",
    "Invite",
    "InviteToken",
    "NodeHealth",
    "NodeStatus",
    "ReplicaStatus",
    "Revocation",
    "RoomUsage",
    "RouteStatus",
    "StoreStatus",
    "StreamStatus",
    "TlsStatus",
    "new_recovery_code",
]
