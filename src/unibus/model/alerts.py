"""An alert, and the message headers that it is stored in."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Literal, Self

from unibus.errors import InvalidInputError
from unibus.model.headers import HeaderBlock


class _ImplicitPriority(int):
    """The priority of an alert that was given none. Unlike an explicit 3, it adds no header."""


AlertStatus = Literal["firing", "resolved"]
NORMAL_PRIORITY = _ImplicitPriority(3)
_ALERT_HEADERS = frozenset({"title", "priority", "tags", "click"})  # any of these makes a message an alert


def read_status(value: object) -> AlertStatus | None:
    """Parse the member `status` of a header block. Anything unknown is no status."""
    return "firing" if value == "firing" else "resolved" if value == "resolved" else None


@dataclass(frozen=True, slots=True)
class Alert:
    """A message that people are notified of. Send it with `Room.send`, and read it from `Message.alert`.

    Args:
        text: The message's text. `str(alert)` returns it.
        title: A heading.
        priority: From 1 to 5, by default 3. Up to 2 makes no sound, and 5 is urgent.
        tags: A list or tuple of labels without commas, which is kept as a tuple.
        link: The URL that a click opens. All URLs must be http or https, with no user name and under 700 characters.
        icon: The URL of an icon, for ntfy's apps.
        actions: Buttons for ntfy's apps, as a JSON array in ntfy's format.
        attach: The URL of a file, for ntfy's apps. To upload one, pass `attachment` to `Room.send` instead.
        filename: That file's name.
        sequence_id: Names a series, in which each alert replaces the sender's previous one.
        status: "firing" opens the series, which then needs attention until an alert with "resolved" closes it, or a
            person does. Without a status, only priority 5 opens it, and an acknowledgement closes it.
        content_type: The text's media type, such as `text/markdown`.

    Raises:
        InvalidInputError: An argument is invalid. URLs, `actions`, `status` and `content_type` are checked on sending.
    """

    text: str
    _: KW_ONLY
    title: str = ""
    priority: int = NORMAL_PRIORITY
    tags: Sequence[str] = ()
    link: str = ""
    icon: str = ""
    actions: str = ""
    attach: str = ""
    filename: str = ""
    sequence_id: str = ""
    status: AlertStatus | None = None
    content_type: str | None = None

    def __post_init__(self) -> None:
        for name in ("text", "title", "link", "icon", "actions", "attach", "filename", "sequence_id"):
            if not isinstance(value := getattr(self, name), str):
                raise InvalidInputError(f"invalid {name} {value!r:.80}: expected a string")
        priority: object = self.priority  # callers may ignore the annotation
        if not isinstance(priority, int) or isinstance(priority, bool) or not 1 <= priority <= 5:
            raise InvalidInputError(f"invalid priority {priority!r:.40}: expected an integer from 1 to 5")
        if not isinstance(self.tags, list | tuple) or any(not isinstance(tag, str) or "," in tag for tag in self.tags):
            raise InvalidInputError(f"invalid tags {self.tags!r:.80}: expected a list of strings without commas")
        object.__setattr__(self, "tags", tuple(self.tags))

    def __str__(self) -> str:
        return self.text

    @property
    def headers(self) -> dict[str, str]:
        """The message headers, unchecked and without empty ones. Use them and `status` to send bytes for `text`."""
        fields = {
            "title": self.title,
            "priority": "" if isinstance(self.priority, _ImplicitPriority) else str(self.priority),
            "tags": ",".join(self.tags),
            "click": self.link,
            "icon": self.icon,
            "actions": self.actions,
            "attach": self.attach,
            "filename": self.filename,
            "sequence-id": self.sequence_id,
        }
        return {name: value for name, value in fields.items() if value}

    def _encode(self) -> dict[str, str]:
        """Return the headers for `Room.send`. The constructor does not check URLs, because the gateway relays any."""
        from unibus._util import alerts  # on first use, so that `unibus send` starts quickly

        headers = self.headers
        for url in (self.link, self.icon, self.attach):
            if url and not alerts.check_link(url):
                raise InvalidInputError(f"invalid URL {url!r:.80}: expected {alerts.SAFE_LINK}")
        if self.actions and not alerts.read_actions(headers):
            raise InvalidInputError(f"invalid actions {self.actions!r:.80}: expected a JSON array of ntfy's actions")
        return headers | {"priority": str(self.priority)} if _ALERT_HEADERS.isdisjoint(headers) else headers

    @classmethod
    def _decode(cls, data: bytes, block: HeaderBlock) -> Self | None:
        """Return a message's alert, without the parts that are invalid or unsafe: any member can set any header."""
        headers, status = block.headers or {}, read_status(block.status)
        if status is None and _ALERT_HEADERS.isdisjoint(headers):
            return None
        from unibus._util import alerts

        return cls(
            data.decode(errors="replace"),
            title=headers.get("title", ""),
            priority=alerts.read_priority(headers),
            tags=[tag for tag in headers.get("tags", "").split(",") if tag],
            link=alerts.read_link(headers),
            icon=alerts.check_link(headers["icon"]) if "icon" in headers else "",
            attach=alerts.check_link(headers["attach"]) if "attach" in headers else "",
            filename=headers.get("filename", ""),
            sequence_id=headers.get("sequence-id", ""),
            status=status,
            content_type=block.content_type,
        )
