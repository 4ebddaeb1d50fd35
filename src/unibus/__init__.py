"""An end-to-end encrypted message bus that can run on untrusted hosts.

This package exports the public API; exceptions are in `unibus.errors`. Exports are imported on first use, so that the
daemon and `unibus --help` do not load the client.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from unibus._util.version import __version__

if TYPE_CHECKING:
    from unibus import errors
    from unibus.client._blobs.manifests import Blob
    from unibus.client._bots.chains import BotChains
    from unibus.client._config.identity_file import load_identity, new_identity
    from unibus.client._config.profiles import (
        Profile,
        current_profile_name,
        list_profiles,
        load_profile,
        remove_profile,
        resolve_profile,
        save_profile,
        use_profile,
    )
    from unibus.client._http.health import NodeHealth, fetch_health
    from unibus.client._logs.history import RoomChange
    from unibus.client._logs.invitations import Invitation
    from unibus.client._membership.devices import Devices
    from unibus.client._membership.events import Event
    from unibus.client._membership.revocation import AffectedRoom, Revocation
    from unibus.client._queues.queue import Job, Queue
    from unibus.client._sending.batching import PublishFuture
    from unibus.client._signals.requests import Request
    from unibus.client._signals.rules import Signal
    from unibus.client.bot import Bot
    from unibus.client.client import Client, connect
    from unibus.client.messages import START, Message, Position, Receipt, RejectedFrame, StartPosition, parse_position
    from unibus.client.outages import is_outage, retry_outages
    from unibus.client.room import Room
    from unibus.client.setup.bootstrap import create_bus
    from unibus.client.setup.enrollment import Enrollment, init_profile, join_profile, link_profile, recover_profile
    from unibus.client.setup.join import join_bus
    from unibus.client.setup.rollback import RolledBackLog, UndoneChange, accept_rollback
    from unibus.crypto.fingerprint import fingerprint
    from unibus.crypto.identity import Identity
    from unibus.crypto.invites import InviteToken, read_token
    from unibus.crypto.nkeys import DeviceId
    from unibus.crypto.recovery import new_recovery_code
    from unibus.errors import UnibusError
    from unibus.model.bodies import History, Role, RoomRole
    from unibus.model.directory.state import Device, DirectoryState, Invite, User
    from unibus.model.headers import Attachment
    from unibus.model.names import check_handle
    from unibus.model.room.state import RoomState

__all__ = [
    "START",
    "AffectedRoom",
    "Attachment",
    "Blob",
    "Bot",
    "BotChains",
    "Client",
    "Device",
    "DeviceId",
    "Devices",
    "DirectoryState",
    "Enrollment",
    "Event",
    "History",
    "Identity",
    "Invitation",
    "Invite",
    "InviteToken",
    "Job",
    "Message",
    "NodeHealth",
    "Position",
    "Profile",
    "PublishFuture",
    "Queue",
    "Receipt",
    "RejectedFrame",
    "Request",
    "Revocation",
    "Role",
    "RolledBackLog",
    "Room",
    "RoomChange",
    "RoomRole",
    "RoomState",
    "Signal",
    "StartPosition",
    "UndoneChange",
    "UnibusError",
    "User",
    "__version__",
    "accept_rollback",
    "check_handle",
    "connect",
    "create_bus",
    "current_profile_name",
    "errors",
    "fetch_health",
    "fingerprint",
    "init_profile",
    "is_outage",
    "join_bus",
    "join_profile",
    "link_profile",
    "list_profiles",
    "load_identity",
    "load_profile",
    "new_identity",
    "new_recovery_code",
    "parse_position",
    "read_token",
    "recover_profile",
    "remove_profile",
    "resolve_profile",
    "retry_outages",
    "save_profile",
    "use_profile",
]

_EXPORT_MODULES = {
    "AffectedRoom": "unibus.client._membership.revocation",
    "START": "unibus.client.messages",
    "Attachment": "unibus.model.headers",
    "Blob": "unibus.client._blobs.manifests",
    "Bot": "unibus.client.bot",
    "BotChains": "unibus.client._bots.chains",
    "Client": "unibus.client.client",
    "Device": "unibus.model.directory.state",
    "DeviceId": "unibus.crypto.nkeys",
    "Devices": "unibus.client._membership.devices",
    "DirectoryState": "unibus.model.directory.state",
    "Enrollment": "unibus.client.setup.enrollment",
    "Event": "unibus.client._membership.events",
    "Invitation": "unibus.client._logs.invitations",
    "History": "unibus.model.bodies",
    "Identity": "unibus.crypto.identity",
    "Invite": "unibus.model.directory.state",
    "InviteToken": "unibus.crypto.invites",
    "Message": "unibus.client.messages",
    "Position": "unibus.client.messages",
    "Profile": "unibus.client._config.profiles",
    "Request": "unibus.client._signals.requests",
    "Receipt": "unibus.client.messages",
    "RejectedFrame": "unibus.client.messages",
    "Revocation": "unibus.client._membership.revocation",
    "Role": "unibus.model.bodies",
    "RolledBackLog": "unibus.client.setup.rollback",
    "UndoneChange": "unibus.client.setup.rollback",
    "accept_rollback": "unibus.client.setup.rollback",
    "Room": "unibus.client.room",
    "RoomChange": "unibus.client._logs.history",
    "NodeHealth": "unibus.client._http.health",
    "PublishFuture": "unibus.client._sending.batching",
    "Signal": "unibus.client._signals.rules",
    "RoomRole": "unibus.model.bodies",
    "RoomState": "unibus.model.room.state",
    "StartPosition": "unibus.client.messages",
    "Job": "unibus.client._queues.queue",
    "Queue": "unibus.client._queues.queue",
    "UnibusError": "unibus.errors",
    "User": "unibus.model.directory.state",
    "check_handle": "unibus.model.names",
    "connect": "unibus.client.client",
    "create_bus": "unibus.client.setup.bootstrap",
    "current_profile_name": "unibus.client._config.profiles",
    "fetch_health": "unibus.client._http.health",
    "fingerprint": "unibus.crypto.fingerprint",
    "init_profile": "unibus.client.setup.enrollment",
    "is_outage": "unibus.client.outages",
    "join_bus": "unibus.client.setup.join",
    "join_profile": "unibus.client.setup.enrollment",
    "link_profile": "unibus.client.setup.enrollment",
    "list_profiles": "unibus.client._config.profiles",
    "load_identity": "unibus.client._config.identity_file",
    "load_profile": "unibus.client._config.profiles",
    "new_identity": "unibus.client._config.identity_file",
    "new_recovery_code": "unibus.crypto.recovery",
    "parse_position": "unibus.client.messages",
    "read_token": "unibus.crypto.invites",
    "recover_profile": "unibus.client.setup.enrollment",
    "remove_profile": "unibus.client._config.profiles",
    "resolve_profile": "unibus.client._config.profiles",
    "retry_outages": "unibus.client.outages",
    "save_profile": "unibus.client._config.profiles",
    "use_profile": "unibus.client._config.profiles",
}


def __getattr__(name: str) -> object:
    if name in {"errors", "sync"}:
        return import_module(f"unibus.{name}")
    if name not in _EXPORT_MODULES:
        raise AttributeError(f"module 'unibus' has no attribute {name!r}")
    return getattr(import_module(_EXPORT_MODULES[name]), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
