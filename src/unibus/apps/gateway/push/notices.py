"""Turns messages into declarative push messages: https://w3c.github.io/push-api/#declarative-push-message."""

import json
from dataclasses import dataclass, field

from unibus import Message
from unibus.apps.notification import URGENT, join, read_link, read_priority, shorten, strip_links

PAYLOAD_BYTES = 1945  # 2,048 once encrypted; Firefox for Android does not receive the 4,096 that RFC 8030 promises
MAX_TITLE_LENGTH = 100
MAX_LINES, MAX_LINE_LENGTH = 8, 120  # of a digest


@dataclass(frozen=True, slots=True)
class Notice:
    """What a device shows. It replaces an earlier notice with the same `tag`, so a repeated push shows once."""

    title: str
    body: str
    tag: str
    priority: int
    link: str = ""

    def encode(self, page: str) -> bytes:
        """Return JSON of exactly `PAYLOAD_BYTES`, so that its size reveals nothing. Without a link, `page` opens."""
        notification: dict[str, object] = {
            "title": shorten(self.title, MAX_TITLE_LENGTH),
            "navigate": self.link or page,
            "tag": self.tag,
            "silent": self.priority <= 2,
            "requireInteraction": self.priority == URGENT,
        }
        body = shorten(self.body, PAYLOAD_BYTES)
        while True:
            message = {"web_push": 8030, "notification": notification | {"body": body}}
            data = json.dumps(message, ensure_ascii=False).encode()
            if len(data) <= PAYLOAD_BYTES or len(body) <= 1:
                return data.ljust(PAYLOAD_BYTES)
            body = shorten(body, len(body) * 9 // 10)


def describe(room: str, message: Message) -> Notice:
    """Describe one message of the room with this name."""
    headers, file = message.headers, message.attachment
    return Notice(
        title=f"{room}: {headers.get('title') or message.handle}",
        body=join((strip_links(message.text, headers), f"[file: {file.name}]" if file else "")),
        tag=message.id,
        priority=read_priority(headers),
        link=read_link(headers),
    )


@dataclass(slots=True)
class Digest:
    """Merges a burst into one notice, which lists its most important messages."""

    room: str
    first: Message
    count: int = 0
    _lines: list[tuple[int, str]] = field(default_factory=list)

    def add(self, message: Message) -> None:
        """Add a message, including the first."""
        headers = message.headers
        line = join((headers.get("title") or message.handle, message.text[:MAX_LINE_LENGTH]), ": ")
        self.count += 1
        self._lines.append((read_priority(headers), shorten(" ".join(line.split()), MAX_LINE_LENGTH)))
        self._lines.sort(key=lambda entry: -entry[0])
        del self._lines[MAX_LINES:]

    def describe(self) -> Notice:
        """Describe the messages that were added."""
        notice = describe(self.room, self.first)
        if self.count == 1:
            return notice
        more = self.count - len(self._lines)
        body = join((*(line for _, line in self._lines), f"and {more} more" if more else ""))
        return Notice(f"{self.room}: {self.count} messages", body, notice.tag, self._lines[0][0])
