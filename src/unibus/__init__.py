"""An end-to-end encrypted message bus that can run on untrusted hosts. Start with `connect` or `Bot`."""

from typing import TYPE_CHECKING

from unibus._util.lazy import lazy_exports as _lazy_exports
from unibus._util.version import __version__ as __version__

if TYPE_CHECKING:
    from unibus import admin as admin
    from unibus import errors as errors
    from unibus import profiles as profiles
    from unibus import queues as queues
    from unibus import sync as sync
    from unibus._run_worker import run_worker as run_worker
    from unibus.client._attention.alerts import AlertState as AlertState
    from unibus.client._attention.asker import Decision as Decision
    from unibus.client._attention.checks import CheckState as CheckState
    from unibus.client._attention.items import OpenItems as OpenItems
    from unibus.client._attention.questions import QuestionState as QuestionState
    from unibus.client._blobs.manifests import Blob as Blob
    from unibus.client._bots.chains import BotChains as BotChains
    from unibus.client._config.profiles import Profile as Profile
    from unibus.client._logs.history import RoomChange as RoomChange
    from unibus.client._logs.invitations import RoomInvitation as RoomInvitation
    from unibus.client._membership.events import Event as Event
    from unibus.client._sending.batching import PublishFuture as PublishFuture
    from unibus.client._sending.idempotency import IdempotentSender as IdempotentSender
    from unibus.client._signals.requests import Request as Request
    from unibus.client._signals.rules import Signal as Signal
    from unibus.client.bot import Bot as Bot
    from unibus.client.client import Client as Client
    from unibus.client.client import connect as connect
    from unibus.client.lazy import LazyClient as LazyClient
    from unibus.client.lazy import connect_lazily as connect_lazily
    from unibus.client.messages import Attachable as Attachable
    from unibus.client.messages import Message as Message
    from unibus.client.messages import Payload as Payload
    from unibus.client.messages import Position as Position
    from unibus.client.messages import Receipt as Receipt
    from unibus.client.messages import RejectedFrame as RejectedFrame
    from unibus.client.messages import SendOptions as SendOptions
    from unibus.client.outages import retry_outages as retry_outages
    from unibus.client.room import Room as Room
    from unibus.client.spool.spool import Spool as Spool
    from unibus.client.spool.spool import spool as spool
    from unibus.client.values import Device as Device
    from unibus.client.values import Retention as Retention
    from unibus.client.values import User as User
    from unibus.crypto.identity import Identity as Identity
    from unibus.errors import UnibusError as UnibusError
    from unibus.model.alerts import Alert as Alert
    from unibus.model.bodies import History as History
    from unibus.model.bodies import Role as Role
    from unibus.model.bodies import RoomRole as RoomRole
    from unibus.model.headers import Attachment as Attachment
    from unibus.model.questions import Question as Question
else:
    # Lazy, so that the daemon and `unibus --help` do not load the client. If type checkers saw `__getattr__`, they
    # would accept any name.
    __all__, __getattr__ = _lazy_exports(
        __name__,
        {
            "unibus": "admin errors profiles queues sync",
            "unibus._run_worker": "run_worker",
            "unibus.client._attention.alerts": "AlertState",
            "unibus.client._attention.asker": "Decision",
            "unibus.client._attention.checks": "CheckState",
            "unibus.client._attention.items": "OpenItems",
            "unibus.client._attention.questions": "QuestionState",
            "unibus.client._blobs.manifests": "Blob",
            "unibus.client._bots.chains": "BotChains",
            "unibus.client._config.profiles": "Profile",
            "unibus.client._logs.history": "RoomChange",
            "unibus.client._logs.invitations": "RoomInvitation",
            "unibus.client._membership.events": "Event",
            "unibus.client._sending.batching": "PublishFuture",
            "unibus.client._sending.idempotency": "IdempotentSender",
            "unibus.client._signals.requests": "Request",
            "unibus.client._signals.rules": "Signal",
            "unibus.client.bot": "Bot",
            "unibus.client.client": "Client connect",
            "unibus.client.lazy": "LazyClient connect_lazily",
            "unibus.client.messages": "Attachable Message Payload Position Receipt RejectedFrame SendOptions",
            "unibus.client.outages": "retry_outages",
            "unibus.client.room": "Room",
            "unibus.client.spool.spool": "Spool spool",
            "unibus.client.values": "Device Retention User",
            "unibus.crypto.identity": "Identity",
            "unibus.errors": "UnibusError",
            "unibus.model.alerts": "Alert",
            "unibus.model.bodies": "History Role RoomRole",
            "unibus.model.headers": "Attachment",
            "unibus.model.questions": "Question",
        },
    )

    def __dir__() -> list[str]:
        return ["__version__", *__all__]
