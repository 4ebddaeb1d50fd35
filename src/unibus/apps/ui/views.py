"""Converts library objects to the JSON that the page shows. Fields are listed explicitly, so no key can leak."""

import time
from pathlib import PurePath
from typing import Any

from unibus import Client, Message, Room, RoomChange, User
from unibus.apps.ui.rendering import render_body

View = dict[str, Any]
ID_HEADER = "message-id"
"""Lets a retry recognize a message that was stored although its acknowledgement was lost."""
MAX_PREVIEW_BYTES = 10 * 2**20
MAX_RENDER_CPU_SECONDS = 2.0  # for one page of messages
# Raster formats only: SVG can contain scripts.
_PREVIEW_TYPES = {
    ".gif": "image/gif",
    ".jpeg": "image/jpeg",
    ".jpg": "image/jpeg",
    ".png": "image/png",
    ".webp": "image/webp",
}
_CHANGES = {
    "create": "{0.actor} created the room",
    "add": "{0.actor} added {0.handle} as {0.role}",
    "invite": "{0.actor} invited {0.handle} as {0.role}",
    "accept": "{0.actor} accepted the invitation",
    "remove": "{0.actor} removed {0.handle} and rotated the key",
    "leave": "{0.actor} left",
    "role": "{0.actor} changed the role of {0.handle} to {0.role}",
    "rotate": "{0.actor} rotated the key",
    "topic": "{0.actor} set the topic",
    "retention": "{0.actor} changed the retention",
    "delete": "{0.actor} deleted a message",
    "archive": "{0.actor} archived the room",
}


def preview_type(name: str, size: int) -> str | None:
    """Return a file's image type if it is safe to show without being asked."""
    return _PREVIEW_TYPES.get(PurePath(name).suffix.lower()) if size <= MAX_PREVIEW_BYTES else None


def plain_text(message: Message) -> str:
    """Return a message's title, body and file name, for searches and summaries."""
    parts = message.headers.get("title"), message.text, message.attachment.name if message.attachment else None
    return " · ".join(filter(None, parts))


def summarize(message: Message) -> str:
    """Return the start of a message, for quotes and notifications."""
    return plain_text(message)[:140].replace("**", "").replace("`", "")


def message_views(messages: list[Message], client: Client) -> list[View]:
    """Describe messages, without formatting once that has taken too long. Only `html` is safe to insert as markup."""
    deadline = time.thread_time() + MAX_RENDER_CPU_SECONDS
    return [_message_view(message, client, literal=time.thread_time() > deadline) for message in messages]


def _message_view(message: Message, client: Client, *, literal: bool) -> View:
    mine, file = message.sender == client.user, message.attachment
    return {
        "position": str(message.position),
        "id": message.id,
        "draft": message.headers.get(ID_HEADER) if mine else None,
        "sender": message.sender,
        "handle": message.handle,
        "mine": mine,
        "revoked": not client.directory.is_active(message.sender),  # the handle may now belong to someone else
        "at": message.sent_at.timestamp(),
        "html": render_body(message.data, message.content_type, literal=literal),
        "summary": summarize(message),
        "reply_to": message.reply_to and {"id": message.reply_to, "near": str(message.reply_hint or message.position)},
        "alert": _alert_view(message.headers),
        "attachment": file
        and {"id": file.id, "name": file.name, "size": file.size, "preview": preview_type(file.name, file.size)},
    }


def _alert_view(headers: dict[str, str]) -> View | None:
    if headers.keys().isdisjoint({"title", "priority", "tags"}):
        return None
    priority = headers.get("priority")
    return {
        "title": headers.get("title", "Notification"),
        "priority": priority if priority in {"1", "2", "4", "5"} else "3",
        "tags": [tag for tag in headers.get("tags", "").split(",") if tag][:20],
    }


def change_views(room: Room, changes: list[RoomChange], client: Client) -> list[View]:
    """Describe a room's changes and the revocations of its members, by time."""
    directory = client.directory
    entries = [(change.at.timestamp(), _CHANGES[change.kind].format(change)) for change in changes]
    entries += [
        (at, f"{directory.handle_of(user)} was revoked from the bus")
        for user, at in directory.revoked.items()
        if user in room.state.roles
    ]
    entries.sort(key=lambda entry: entry[0])
    return [{"sequence": number, "at": at, "text": text} for number, (at, text) in enumerate(entries)]


def user_view(user: User, client: Client, verified: set[str]) -> View:
    """Describe a user. `verified` holds the fingerprints that have been compared."""
    return {
        "user": user.user,
        "handle": user.handle,
        "role": user.role,
        "me": user.user == client.user,
        "revoked": user.revoked is not None,
        "fingerprint": user.fingerprint,
        "verified": user.fingerprint in verified,
    }


def invite_views(client: Client, now: float) -> list[View]:
    """Describe all invites, newest first."""
    handle_of, views = client.directory.handle_of, []
    for invite in reversed(client.directory.invites.values()):
        states = {"used": invite.used_by, "withdrawn": invite.withdrawn, "expired": invite.expires < now}
        views.append(
            {
                "invite": invite.invite,
                "state": next((state for state, applies in states.items() if applies), "open"),
                "handle": handle_of(invite.used_by) if invite.used_by else invite.handle,
                "role": invite.role,
                "inviter": handle_of(invite.inviter),
                "expires": invite.expires,
            }
        )
    return views
