"""Explains verification failures and what to do about them."""

import logging

from unibus import _errors, errors
from unibus.apps.ui.views.state import WarningView

_ROLLBACK_TITLE = "The server has rolled back"
_ROLLBACK_ADVICE = (
    "Changes that you already saw are gone, so removed people may have access again. Only if the operator confirms a "
    "restore, run unibus rollback accept in a terminal. This page then continues by itself."
)
_OUTDATED = (errors.UpgradeRequiredError, _errors.NodeOutdatedError)
_ADVICE: list[tuple[tuple[type[errors.UnibusError], ...], str, str]] = [
    (
        (_errors.LogForkedError, _errors.LogRolledBackError, _errors.EpochHiddenError, _errors.LogInvalidError),
        "The server is showing a conflicting history",
        "It may be hiding a removal or showing members different rooms. Send nothing sensitive. "
        "Compare member lists with the others over another channel, and tell the operator.",
    ),
    (
        (errors.FrameMissingError, _errors.RoomMissingError),
        "Messages are missing",
        "The server lost or withheld them. Ask the senders to repeat them, and ask the operator to run unibus verify.",
    ),
    (
        (errors.CertificateRejectedError, _errors.TlsDowngradedError, _errors.WrongBusError),
        "This may not be your server",
        "Check its address and certificate with the operator over another channel.",
    ),
    (
        _OUTDATED,
        "A newer unibus is needed",
        "Nothing is lost. After the upgrade, start this interface again.",
    ),
    (
        (errors.VerificationError,),
        "Something failed verification",
        "It was not shown. The server or a member may have tampered with it. If it repeats, tell the room's owner.",
    ),
]
# Hosted users get these instead of the library's messages, which advise commands and speak of keys.
_ASK = "ask whoever runs this site"
_PLAIN_ADVICE = "Ask whoever runs this site about it, and send nothing sensitive until then."
_PLAIN_MESSAGES: dict[type[errors.UnibusError], str] = {
    errors.RollbackError: f"the server has gone back to an earlier state: {_ASK}",
    errors.UnavailableError: "the server is busy or cannot be reached: try again later",
    errors.TooLargeError: "this is too large",
    errors.QuotaExceededError: f"there is no space left for this: {_ASK}",
    errors.LimitReachedError: f"you have reached a limit: {_ASK}",
    errors.NotFoundError: "this is not available, or no longer",
    errors.ForbiddenError: "you are not allowed to do this",
    errors.UnknownUserError: f"the server does not let you in: {_ASK}",
}
_log = logging.getLogger(__name__)


def explain_plainly(error: errors.UnibusError) -> str:
    """Describe an error to a hosted user."""
    texts = (text for kind, text in _PLAIN_MESSAGES.items() if isinstance(error, kind))
    return next(texts, f"this did not work: if it happens again, {_ASK} and mention “{error.code}”")


class Warnings:
    """The latest warning of each kind for each room. Each stays until the user dismisses it.

    With `plain`, the details go to the log instead of the page.
    """

    def __init__(self, *, plain: bool = False) -> None:
        self._plain = plain
        self.active: dict[str, WarningView] = {}
        self.rolled_back = False

    def report(self, error: errors.UnibusError, room: str = "") -> None:
        """Add a warning if `error` means that the server or a sender cannot be trusted, or that an upgrade is due."""
        if isinstance(error, errors.RollbackError):  # one cause, however many rooms it affects
            self.rolled_back = True
            self.add(_ROLLBACK_TITLE, _ROLLBACK_ADVICE, error)
            return
        for kinds, title, advice in _ADVICE:
            if isinstance(error, kinds):
                whole_bus = not room or isinstance(error, errors.BusRestoredError)
                self.add(title if whole_bus else f"{title} in {room}", advice, error)
                return

    def skip_newer_room(self, room_id: str, error: errors.UnibusError) -> None:
        """Warn about a room that needs a newer version, and raise any other error. For `on_invalid`."""
        if not isinstance(error, _OUTDATED):
            raise error
        self.report(error, str(error.extra.get("name", room_id)))

    def add(self, title: str, advice: str, error: errors.UnibusError) -> None:
        """Add a warning, in place of one with the same title."""
        if self._plain and title not in self.active:
            _log.warning("a hosted user was warned: %r: %r", title, error.message)
        advice, detail = (_PLAIN_ADVICE, "") if self._plain else (advice, error.message)
        self.active[title] = WarningView(id=title, title=title, advice=advice, detail=detail)

    def explain(self, error: errors.UnibusError) -> str:
        """Describe an error to this user."""
        return explain_plainly(error) if self._plain else error.message

    def end_rollback(self) -> None:
        """Remove the warning about a rollback, which was accepted."""
        self.rolled_back = False
        self.dismiss(_ROLLBACK_TITLE)

    def dismiss(self, warning: str) -> None:
        """Hide a warning until its cause occurs again."""
        self.active.pop(warning, None)
