"""What a person can do about an error, and how the terminal words it. See decision 0088.

The web interface words the same remedies in `apps.ui.wording`.
"""

from collections.abc import Mapping
from enum import Enum, auto


class Remedy(Enum):
    """A way out of an error, whatever program shows it."""

    # The defaults of the error classes, for errors that name no remedy.
    REPORT = auto()
    RETRY = auto()
    SEND_LESS = auto()
    FREE_SPACE = auto()
    STAY_WITHIN_LIMIT = auto()
    CHECK_NAME = auto()
    ASK_FOR_ROLE = auto()
    ACCEPT_ROLLBACK = auto()
    ENROL_AGAIN = auto()

    # Connecting
    CORRECT_URL = auto()
    START_NODE = auto()
    START_NODE_OR_USE_TLS = auto()
    CHECK_NETWORK = auto()
    CHECK_NODE = auto()
    DIAGNOSE_CONNECTION = auto()
    CHECK_BEFORE_RESENDING = auto()
    RESEND_WITH_KEY = auto()

    # Joining
    CREATE_BUS = auto()
    CHOOSE_HANDLE = auto()
    OMIT_HANDLE = auto()
    OMIT_HANDLE_OR_ASK = auto()
    JOIN_INSTEAD = auto()
    LINK_INSTEAD = auto()
    TELL_INVITER = auto()

    # Devices
    REPEAT_LINKING = auto()
    REFUSE_AND_REPEAT_LINKING = auto()
    USE_OTHER_DEVICE = auto()
    LIST_DEVICES = auto()
    REVIEW_DEVICES = auto()
    REVOKE_DEVICE = auto()
    USE_RECOVERY_CODE = auto()
    CHECK_RECOVERY_DATE = auto()
    FIND_CURRENT_RECOVERY_CODE = auto()

    # Users
    LIST_USERS = auto()
    LIST_INVITES = auto()
    WITHDRAW_INVITE = auto()
    KEEP_DEVICE_OR_REVOKE_USER = auto()
    DEMOTE_FIRST = auto()

    # Rooms
    CORRECT_ROOM_NAME = auto()
    SEND_DIRECTLY = auto()
    LIST_MEMBERS = auto()
    CHECK_ROLE = auto()
    LIST_INVITATIONS = auto()
    ACCEPT_INVITATION = auto()
    LEAVE_ROOM = auto()
    FREE_ROOM_NAME = auto()
    NAME_SUCCESSOR = auto()


TERMINAL_WORDINGS: Mapping[Remedy, str] = {
    # The message of such an error has its own advice.
    Remedy.REPORT: "{failure}",
    Remedy.RETRY: "{failure}",
    Remedy.SEND_LESS: "{failure}",
    Remedy.FREE_SPACE: "{failure}",
    Remedy.STAY_WITHIN_LIMIT: "{failure}",
    Remedy.CHECK_NAME: "{failure}",
    Remedy.ASK_FOR_ROLE: "{failure}",
    Remedy.ACCEPT_ROLLBACK: "{failure}",
    Remedy.ENROL_AGAIN: (
        "{failure}: with an invite from an admin, run unibus join TOKEN; "
        "if only this device was revoked, link it again from another one, or run unibus recovery use"
    ),
    # Connecting
    Remedy.CORRECT_URL: "{failure}: expected the form http://host:8470",
    Remedy.START_NODE: "{failure}; is the daemon (unibus-membershipd) running there?",
    Remedy.START_NODE_OR_USE_TLS: (
        "{failure}; is the daemon (unibus-membershipd) running there? if it has TLS, use https://"
    ),
    Remedy.CHECK_NETWORK: "{failure}; check the network connection and `unibus health`",
    Remedy.CHECK_NODE: "{failure}; run `unibus health` to check the node",
    Remedy.DIAGNOSE_CONNECTION: "{failure} (run `unibus doctor`)",
    Remedy.CHECK_BEFORE_RESENDING: "{failure}; run `unibus health`, and check the room before sending it again",
    Remedy.RESEND_WITH_KEY: "{failure}: send the message again with the same key, or run `unibus doctor`",
    # Joining
    Remedy.CREATE_BUS: "{failure}; its operator must run `unibus init HANDLE`; {caution}",
    Remedy.CHOOSE_HANDLE: "{failure}; choose one with --handle",
    Remedy.OMIT_HANDLE: "{failure}: omit --handle",
    Remedy.OMIT_HANDLE_OR_ASK: "{failure}: omit --handle, or ask for another invite",
    Remedy.JOIN_INSTEAD: "{failure}: join with it instead",
    Remedy.LINK_INSTEAD: (
        "{failure}. if someone sent it to you, ask for an invite; if you created it yourself, use unibus device link"
    ),
    Remedy.TELL_INVITER: "{failure}; tell the person who invited you",
    # Devices
    Remedy.REPEAT_LINKING: "{failure}: use your other device to run unibus device add NAME again",
    Remedy.REFUSE_AND_REPEAT_LINKING: (
        "{failure}: do not approve it, and use your other device to run unibus device add NAME again"
    ),
    Remedy.USE_OTHER_DEVICE: (
        "{failure}: run this on another of your devices, or add one first with unibus device add NAME"
    ),
    Remedy.LIST_DEVICES: "{failure}: see unibus device list {handle}",
    Remedy.REVIEW_DEVICES: "{failure}; check unibus device list, and revoke the devices that you do not trust",
    Remedy.REVOKE_DEVICE: "{failure}: use unibus device revoke NAME",
    Remedy.USE_RECOVERY_CODE: "{failure}: run unibus recovery use",
    Remedy.CHECK_RECOVERY_DATE: "{failure}: unibus device list shows when that was made",
    Remedy.FIND_CURRENT_RECOVERY_CODE: "{failure}: it was replaced or is for another bus, or its user was revoked",
    # Users
    Remedy.LIST_USERS: "{failure}: see unibus user list",
    Remedy.LIST_INVITES: "{failure}: see unibus user invites",
    Remedy.WITHDRAW_INVITE: "{failure}: choose another, or run `unibus user withdraw {invite}`",
    Remedy.KEEP_DEVICE_OR_REVOKE_USER: "{failure}: keep a device, or run unibus user revoke {handle}",
    Remedy.DEMOTE_FIRST: "{failure}: demote them first, or ask them to run unibus device revoke NAME",
    # Rooms
    Remedy.CORRECT_ROOM_NAME: (
        "a room name must be 1 to {limit} printable characters (Unicode NFC) without surrounding spaces"
    ),
    Remedy.SEND_DIRECTLY: "{failure}: see unibus send @HANDLE",
    Remedy.LIST_MEMBERS: "{failure}: see unibus room show ROOM",
    Remedy.CHECK_ROLE: "{failure}: check your role with `unibus room show {room}`",
    Remedy.LIST_INVITATIONS: "{failure}: see unibus room invitations",
    Remedy.ACCEPT_INVITATION: "{failure}: if you trust them, run unibus room accept {room}",
    Remedy.LEAVE_ROOM: "{failure}: use unibus room leave {room}",
    Remedy.FREE_ROOM_NAME: (
        "{failure}: {alternative}, or free the name with unibus room leave {room} "
        "(its last owner must archive it first)"
    ),
    Remedy.NAME_SUCCESSOR: "the last owner must name a successor to leave, or archive the room",
}
"""Templates for `Advice.word`. They give an error's `message`, so library callers get them too."""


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
        return self.word(TERMINAL_WORDINGS[self.remedy])

    def word(self, template: str) -> str:
        """Fill in a template's `{failure}` and arguments."""
        return template.format(failure=self.failure, **self.arguments)
