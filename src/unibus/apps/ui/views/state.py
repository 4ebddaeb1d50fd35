"""The snapshot that the event stream pushes to the page."""

from typing import Literal

from unibus import RoomRole
from unibus.apps.pager.preferences.file import Theme
from unibus.apps.pager.preferences.settings import NotificationLevel, Snooze
from unibus.apps.ui.views import View
from unibus.apps.ui.views.devices import DeviceView


class WarningView(View):
    """A verification failure, and what to do about it."""

    id: str
    title: str
    advice: str
    detail: str


class DeletionView(View):
    """A deleted message. An id without an offset stands for a whole frame."""

    sender: str
    id: str


class RoomView(View):
    """A room in the sidebar.

    Attributes:
        label: The name, made unique among the user's rooms.
        abandoned: Whether the other user of a direct room is gone.
        role: None after a removal.
        head: The length of the room's log.
        own_host: This server's origin, if it holds the user's keys.
        other_hosts: The names of all other web hosts that can read the room.
        former_hosts: The names of the hosts that can read only earlier messages.
        gateway: The user id of this machine's gateway.
        heartbeat: Whether that gateway pings for itself in the room.
        timeline: Changes when the page must discard the messages that it has.
        deleted: The deletions since `timeline` changed.
        last: The position of the latest message.
        read: The position up to which the user has read.
        unread: Counted among the latest `RECENT_MESSAGES` only.
        important: The number of unread mentions and urgent alerts.
        mentions: The number of unread mentions, without questions and urgent alerts.
        backup_minutes: The delay of the level "backup", if that is or becomes the `level`.
        items: Changes with the state of any question or alert.
        loading_items: Whether the search for open questions and alerts is still running.
    """

    id: str
    name: str
    label: str
    direct: bool
    abandoned: bool
    role: RoomRole | None
    archived: bool
    head: int
    members: int
    own_host: str | None
    other_hosts: list[str]
    former_hosts: list[str]
    gateway: str | None
    heartbeat: bool
    loaded: bool
    error: str | None
    timeline: str
    deleted: list[DeletionView]
    last: str
    read: str
    unread: int
    important: int
    mentions: int
    level: NotificationLevel
    backup_minutes: int
    snoozes: list[Snooze]
    items: str
    loading_items: bool
    has_open_items: bool


class InvitationView(View):
    """An unanswered invitation to the room `id`."""

    id: str
    name: str
    direct: bool
    inviter: str
    other_hosts: list[str]  # of the inviter
    role: RoomRole


class AccountView(View):
    """The user that the page acts as."""

    handle: str
    admin: bool
    has_recovery_code: bool
    only_admin: bool
    url: str
    local_url: str | None


class LinkingView(View):
    """This machine's request to become a device: the digits to type on the other one, or why it failed."""

    digits: str | None = None
    error: str | None = None


class StateView(View):
    """What the page knows in every phase. The bus rejects both a `revoked` identity and one that is `unknown`.

    Attributes:
        outage: Why alerts cannot arrive, for the title.
        outbox: Changes when the local page must fetch the outbox again.
        next_notice: The id of a notice that waits for a tab to take it.
        withdrawn_notices: The ids of the notices that tabs should close.
    """

    phase: Literal["setup", "connecting", "ready", "revoked", "unknown"]
    version: str
    theme: Theme
    error: str | None
    warnings: list[WarningView]
    linking: LinkingView | None
    outage: str | None
    outbox: str | None
    next_notice: str | None
    withdrawn_notices: list[str]


class ReadyView(StateView):
    """The state after the first connection.

    Attributes:
        restored_from: The time of the backup that this server was restored from, until the user dismisses that.
        directory: The length of the directory's log.
        verified: The number of compared fingerprints.
        announcements: Changes when the page must fetch them again.
        hosts: The origins of each hosted user's web hosts, by handle.
        own_host: This server's origin, if it holds the user's keys.
        transfers: Progress from 0 to 1, by blob id or outbox entry.
        new_devices: The user's devices and recovery codes that are not confirmed on this machine.
        problems: The `title` and `body` of each problem of the system itself.
        has_gateway: Whether this machine had the gateway's profile when the interface connected.
        waiting: The number of problems, of message requests, and of questions and alerts that nobody has taken on.
    """

    bus: str
    me: AccountView
    last_room: str | None
    restored_from: float | None
    directory: int
    verified: int
    announcements: str
    hosts: dict[str, tuple[str, ...]]
    own_host: str | None
    transfers: dict[str, float]
    rooms: list[RoomView]
    invitations: list[InvitationView]
    new_devices: list[DeviceView]
    problems: list[dict[str, str]]
    has_gateway: bool
    waiting: int


def for_paired_browser(state: StateView, *, hosted: bool, admin: bool) -> StateView:
    """Return the state without what a paired browser may not see or answer."""
    changes: dict[str, object] = {"linking": None, "outbox": None, "next_notice": None, "withdrawn_notices": []}
    if isinstance(state, ReadyView):
        me = AccountView(
            handle=state.me.handle,
            admin=admin and state.me.admin,
            has_recovery_code=True,
            only_admin=False,
            url="",
            local_url=None,
        )
        invitations = [item for item in state.invitations if item.direct or hosted or admin]
        changes |= {"me": me, "new_devices": [], "invitations": invitations}
    return state.model_copy(update=changes)
