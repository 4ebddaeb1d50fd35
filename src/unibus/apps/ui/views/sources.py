"""What only administrators see of the gateway's tokens."""

from collections.abc import Container, Iterable, Mapping, Sequence

from unibus import User
from unibus.apps._sources.checks import own_room_name
from unibus.apps._sources.kinds import KINDS, kind_of, list_settings
from unibus.apps._sources.tokens import Token
from unibus.apps.pager.rooms.feed import RoomFeed
from unibus.apps.ui.views import View
from unibus.apps.ui.views.devices import if_local


class SetupView(View):
    """What to enter in a source's program, by label. `local_url` is set if other machines cannot reach the gateway."""

    hint: str
    urgency: str = ""
    settings: dict[str, str]
    local_url: str | None


class KindView(View):
    """A choice for a new source."""

    title: str
    use: str


class TokenView(View):
    """A token that an administrator can revoke, even without seeing its source.

    Attributes:
        reads: The labels of the user's rooms that it can read.
        queues: Its queues in the user's rooms, each as `ROOM/QUEUE`.
        is_lost: Whether the gateway cannot serve one of its rooms.
    """

    name: str
    reads: list[str]
    queues: list[str]
    is_lost: bool


class ManagementView(View):
    """What the controls on the Status page need.

    Attributes:
        is_watched: Whether this user is paged if the gateway stops.
        gateway_rooms: The ids of the user's rooms that the gateway is in.
        other_tokens: Those that can read or submit jobs, and those whose source the user does not see.
    """

    kinds: Mapping[str, KindView] = {name: KindView(title=kind.title, use=kind.use) for name, kind in KINDS.items()}
    is_watched: bool = False
    gateway_rooms: Sequence[str] = ()
    other_tokens: Sequence[TokenView] = ()


def setup_view(token: Token, url: str, secret: str, ping_url: str | None) -> SetupView:
    """Describe how to connect a source to the gateway at `url`. A new ping URL is included for every kind."""
    kind = kind_of(token)
    if kind.use == "ping" and ping_url is None:  # its check was removed, so only its token works
        kind = KINDS["curl"]
    settings = list_settings(kind, token, url, secret, ping_url)
    if ping_url and kind.use != "ping":
        settings["Ping URL, for when it has nothing to send"] = ping_url
    return SetupView(hint=kind.hint, urgency=kind.urgency, settings=settings, local_url=if_local(url))


def management_view(
    tokens: Iterable[Token],
    visible_names: Container[str],
    gateway: User,
    feeds: Mapping[str, RoomFeed],
    lost_rooms: Container[str],
) -> ManagementView:
    """Describe the gateway on this machine to a user who is a member of the rooms in `feeds`."""
    rooms = [feed.room for feed in feeds.values() if feed.room.may_read(gateway.id) and not feed.room.archived]
    other_tokens = [token for token in tokens if token.read or token.queues or token.name not in visible_names]
    return ManagementView(
        is_watched=any(room.name == own_room_name(gateway.handle) for room in rooms),
        gateway_rooms=[room.id for room in rooms],
        other_tokens=[_token_view(token, feeds, lost_rooms) for token in other_tokens],
    )


def _token_view(token: Token, feeds: Mapping[str, RoomFeed], lost_rooms: Container[str]) -> TokenView:
    return TokenView(
        name=token.name,
        reads=[feeds[room_id].label for room_id in token.read.values() if room_id in feeds],
        queues=[f"{feeds[queue.room_id].label}/{queue.name}" for queue in token.queues if queue.room_id in feeds],
        is_lost=any(room_id in lost_rooms for room_id in (token.read | token.sending_rooms).values()),
    )
