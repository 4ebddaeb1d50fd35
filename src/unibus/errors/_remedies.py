"""What a person can do about an error, and how the terminal and the web interface word it.

See docs/explanation/design/web-interface.md.
"""

from enum import Enum, unique
from typing import NamedTuple

from unibus.errors._redaction import redact

_ASK = "ask whoever runs this site"
_FAILED = f"this did not work: if it happens again, {_ASK} and mention “{{code}}”"
_UNAVAILABLE = "the server is busy or cannot be reached: try again later"
_NOT_FOUND = "this is not available, or no longer exists"
_FORBIDDEN = "you are not allowed to do this"
_NOT_ADMITTED = f"the server does not let you in: {_ASK}"


class Wording(NamedTuple):
    """One remedy's text for each audience.

    Attributes:
        terminal: A template for `Advice.word`. It gives an error's `message`, so library callers get it too.
        page: The template for the local page and for phones. It names fields and buttons instead of commands.
        hosted: The text for hosted users. It can use only the error's `{code}`, because a failure may speak of keys,
            or come from the node with a command in it.
        needs_computer: Whether `page` names something that a phone's page lacks.
    """

    terminal: str
    page: str
    hosted: str = _FAILED
    needs_computer: bool = False


@unique
class Remedy(Enum):
    """A way out of an error, whatever program shows it."""

    # The defaults of the error classes, for errors that name no remedy. Such an error's message has its own advice.
    REPORT = Wording(terminal="{failure}", page="{failure}")
    RETRY = Wording(terminal="{failure}", page="{failure}", hosted=_UNAVAILABLE)
    SEND_LESS = Wording(terminal="{failure}", page="{failure}", hosted="this is too large")
    FREE_SPACE = Wording(terminal="{failure}", page="{failure}", hosted=f"there is no space left for this: {_ASK}")
    STAY_WITHIN_LIMIT = Wording(terminal="{failure}", page="{failure}", hosted=f"you have reached a limit: {_ASK}")
    CHECK_NAME = Wording(terminal="{failure}", page="{failure}", hosted=_NOT_FOUND)
    ASK_FOR_ROLE = Wording(terminal="{failure}", page="{failure}", hosted=_FORBIDDEN)
    ACCEPT_ROLLBACK = Wording(
        terminal="{failure}", page="{failure}", hosted=f"the server has gone back to an earlier state: {_ASK}"
    )
    ENROL_AGAIN = Wording(
        terminal=(
            "{failure}: with an invite from an admin, run unibus join TOKEN; "
            "if only this device was revoked, link it again from another one, or run unibus recovery use"
        ),
        # This omits the failure, because one from a node includes the terminal's advice.
        page=(
            "this identity is unknown to the bus or was revoked: join with an invite from an admin; "
            "if only this device was revoked, link it again from another one, or use your recovery code"
        ),
        hosted=_NOT_ADMITTED,
        needs_computer=True,
    )

    # Connecting
    CORRECT_URL = Wording(
        terminal="{failure}: expected the form http://host:8470",
        page="{address} is not a server address, such as https://bus.example:8470",
    )
    START_NODE = Wording(
        terminal="{failure}; is the node (unibus-membershipd) running there?",
        page="{failure}; is the address right, and is the server running?",
        hosted=_UNAVAILABLE,
    )
    START_NODE_OR_USE_TLS = Wording(
        terminal="{failure}; is the node (unibus-membershipd) running there? if it has TLS, use https://",
        page="{failure}; is the address right, and is the server running? if it has TLS, use https://",
        hosted=_UNAVAILABLE,
    )
    CHECK_NETWORK = Wording(
        terminal="{failure}; check the network connection and `unibus health`",
        page="{failure}; check the network connection",
        hosted=_UNAVAILABLE,
    )
    CHECK_NODE = Wording(
        terminal="{failure}; run `unibus health` to check the node",
        page="{failure}; try again later",
        hosted=_UNAVAILABLE,
    )
    DIAGNOSE_CONNECTION = Wording(
        terminal="{failure} (run `unibus doctor`)",
        page="{failure}",
        hosted=_UNAVAILABLE,
    )
    ALLOW_MORE_TIME = Wording(
        terminal="{failure}; the network connection seems slow: allow more time, or transfer less at once",
        page="{failure}; the network connection seems slow",
        hosted=_UNAVAILABLE,
    )
    CHECK_BEFORE_RESENDING = Wording(
        terminal="{failure}; run `unibus health`, and check the room before sending it again",
        page="{failure}; check the room before sending it again",
        hosted=_UNAVAILABLE,
    )
    RESEND_WITH_KEY = Wording(
        terminal="{failure}: send the message again with the same key, or run `unibus doctor`",
        page="{failure}: try again later",
        hosted=_UNAVAILABLE,
    )

    # Joining
    CREATE_BUS = Wording(
        terminal="{failure}; its operator must run `unibus init HANDLE`; {caution}",
        page="{failure}; its operator must choose Set up a new bus; {caution}",
        hosted=_NOT_FOUND,
        needs_computer=True,
    )
    CHOOSE_HANDLE = Wording(
        terminal="{failure}; choose one with --handle",
        page="{failure}; enter one under Your handle",
        needs_computer=True,
    )
    OMIT_HANDLE = Wording(
        terminal="{failure}: omit --handle",
        page="{failure}: leave Your handle empty",
        needs_computer=True,
    )
    OMIT_HANDLE_OR_ASK = Wording(
        terminal="{failure}: omit --handle, or ask for another invite",
        page="{failure}: leave Your handle empty, or ask for another invite",
        needs_computer=True,
    )
    JOIN_INSTEAD = Wording(
        terminal="{failure}: join with it instead",
        page="{failure}: paste it under I have an invite",
        needs_computer=True,
    )
    LINK_INSTEAD = Wording(
        terminal=(
            "{failure}. if someone sent it to you, ask for an invite; "
            "if you created it yourself, use unibus device link"
        ),
        page=(
            "{failure}. if someone sent it to you, ask for an invite; "
            "if you created it yourself, paste it under Link a device"
        ),
        needs_computer=True,
    )
    TELL_INVITER = Wording(
        terminal="{failure}; tell the person who invited you",
        page="{failure}; tell the person who invited you",
        hosted=_NOT_ADMITTED,
    )

    # Devices
    REPEAT_LINKING = Wording(
        terminal="{failure}: use your other device to run unibus device add NAME again",
        page="{failure}: use your other device to choose Add a device again",
        needs_computer=True,
    )
    REFUSE_AND_REPEAT_LINKING = Wording(
        terminal="{failure}: do not approve it, and use your other device to run unibus device add NAME again",
        page="{failure}: do not approve it, and use your other device to choose Add a device again",
        needs_computer=True,
    )
    USE_OTHER_DEVICE = Wording(
        terminal="{failure}: run this on another of your devices, or add one first with unibus device add NAME",
        page="{failure}: do this on another of your devices, or first choose Add a device",
        needs_computer=True,
    )
    LIST_DEVICES = Wording(
        terminal="{failure}: see unibus device list {handle}",
        page="{failure}: reload the page for the current list",
        hosted=_NOT_FOUND,
    )
    REVIEW_DEVICES = Wording(
        terminal="{failure}; check unibus device list, and revoke the devices that you do not trust",
        page="{failure}; check the list under Devices, and revoke the devices that you do not trust",
        needs_computer=True,
    )
    REVOKE_DEVICE = Wording(
        terminal="{failure}: use unibus device revoke NAME",
        page="{failure}: revoke the device under Devices",
        needs_computer=True,
    )
    USE_RECOVERY_CODE = Wording(
        terminal="{failure}: run unibus recovery use",
        page="{failure}: use your recovery code",
        hosted=_FORBIDDEN,
        needs_computer=True,
    )
    CHECK_RECOVERY_DATE = Wording(
        terminal="{failure}: unibus device list shows when your current code was created",
        page="{failure}: the list under Devices shows when your current code was created",
        needs_computer=True,
    )
    FIND_CURRENT_RECOVERY_CODE = Wording(
        terminal="{failure}: it was replaced or is for another bus, or its user was revoked",
        page="{failure}: it was replaced or is for another bus, or its user was revoked",
        hosted=_NOT_ADMITTED,
    )

    # Users
    LIST_USERS = Wording(
        terminal="{failure}: see unibus user list",
        page="{failure}: see People",
        hosted=_NOT_FOUND,
        needs_computer=True,
    )
    LIST_INVITES = Wording(
        terminal="{failure}: see unibus user invites",
        page="{failure}: see Invites",
        needs_computer=True,
    )
    WITHDRAW_INVITE = Wording(
        terminal="{failure}: choose another, or run `unibus user withdraw {invite}`",
        page="{failure}: choose another, or withdraw that invite under Invites",
        needs_computer=True,
    )
    KEEP_DEVICE_OR_REVOKE_USER = Wording(
        terminal="{failure}: keep a device, or run unibus user revoke {handle}",
        page="{failure}: keep a device, or choose Revoke under People",
        needs_computer=True,
    )
    DEMOTE_FIRST = Wording(
        terminal="{failure}: demote them first, or ask them to run unibus device revoke NAME",
        page="{failure}: demote them first, or ask them to revoke the device under Devices",
        needs_computer=True,
    )

    # Sources, which the terminal calls tokens
    CORRECT_SOURCE_NAME = Wording(
        terminal="{failure}: use printable characters",
        page="enter a name for the source, with only visible characters",
    )
    CHOOSE_SOURCE_NAME = Wording(
        terminal="{failure}: choose another name, or revoke the existing token",
        page="a source called {name!r} exists: choose another name, or revoke the existing source",
    )
    LIST_SOURCES = Wording(
        terminal="{failure}: see unibus gateway token list",
        page="there is no source called {name!r}: see Status",
    )
    SET_SCHEDULE = Wording(
        terminal="{failure}: run unibus gateway token expect NAME DURATION",
        page="the source {name!r} has no check: choose Schedule first",
    )

    # Rooms
    CORRECT_ROOM_NAME = Wording(
        terminal="a room name must be 1 to {limit} printable characters (Unicode NFC) "
        "without surrounding spaces{detail}",
        page="a room name must be 1 to {limit} visible characters, without combined emoji",
    )
    SEND_DIRECTLY = Wording(
        terminal="{failure}: see unibus send @HANDLE",
        page="{failure}: leave out the @, or choose New direct message",
    )
    LIST_MEMBERS = Wording(
        terminal="{failure}: see unibus room show ROOM",
        page="{failure}: see Room details",
        hosted=_NOT_FOUND,
    )
    CHECK_ROLE = Wording(
        terminal="{failure}: check your role with `unibus room show {room}`",
        page="{failure}: check your role under Room details",
        hosted=_FORBIDDEN,
    )
    LIST_INVITATIONS = Wording(
        terminal="{failure}: see unibus room invitations",
        page="{failure}: see Invitations",
        hosted=_NOT_FOUND,
    )
    ACCEPT_INVITATION = Wording(
        terminal="{failure}: if you trust them, run unibus room accept {room}",
        page="{failure}: if you trust them, accept the invitation",
        hosted=_NOT_FOUND,
    )
    LEAVE_ROOM = Wording(
        terminal="{failure}: use unibus room leave {room}",
        page="{failure}: leave it under Room details",
        needs_computer=True,
    )
    FREE_ROOM_NAME = Wording(
        terminal=(
            "{failure}: {alternative}, or free the name with unibus room leave {room} "
            "(its last owner must archive it first)"
        ),
        page="{failure}: {alternative}, or leave that room under Room details (its last owner must archive it first)",
        needs_computer=True,
    )
    NAME_SUCCESSOR = Wording(
        terminal="the last owner must name a successor to leave, or archive the room",
        page="the last owner must first make someone else an owner, or choose Archive the room",
        needs_computer=True,
    )


class Advice:
    """What failed, and what to do about it. Pass it to an error in place of a message.

    Attributes:
        failure: What failed, in words that name no command, option or button.
        remedy: What to do.
        arguments: The other values that the remedy's wordings use.
    """

    def __init__(self, failure: str, remedy: Remedy, **arguments: object) -> None:
        self.failure = failure
        self.remedy = remedy
        self.arguments = arguments

    def __str__(self) -> str:
        """Return the terminal's wording."""
        return self.word(self.remedy.value.terminal)

    def word(self, template: str) -> str:
        """Fill in a template's `{failure}` and arguments."""
        return redact(template.format(failure=self.failure, **self.arguments))
