"""Explains verification failures and what to do about them."""

from unibus import errors

_ADVICE: list[tuple[tuple[type[errors.UnibusError], ...], str, str]] = [
    (
        (errors.LogForkedError, errors.EpochHiddenError, errors.LogInvalidError),
        "The server is showing a conflicting history",
        "It may be hiding a removal or showing members different rooms. Send nothing sensitive. "
        "Compare member lists with the others over another channel, and tell the operator.",
    ),
    (
        (errors.LogRolledBackError, errors.RoomMissingError),
        "The server has rolled back",
        "Changes that you already saw are gone, so removed people may have access again. Only if someone you trust "
        "confirms a restore from backup, stop unibus ui and move aside the state file next to your identity file.",
    ),
    (
        (errors.FrameMissingError,),
        "Messages are missing",
        "The server lost or withheld them. Ask the senders to repeat them, and ask the operator to run unibus verify.",
    ),
    (
        (errors.CertificateRejectedError, errors.TlsDowngradedError, errors.WrongBusError),
        "This may not be your server",
        "Check its address and certificate with the operator over another channel.",
    ),
    (
        (errors.VerificationError,),
        "Something failed verification",
        "It was not shown. The server or a member may have tampered with it. If it repeats, tell the room's owner.",
    ),
]


class Warnings:
    """The latest warning of each kind for each room. Each stays until the user dismisses it."""

    def __init__(self) -> None:
        self.active: dict[str, dict[str, str]] = {}

    def report(self, error: errors.UnibusError, room: str = "") -> None:
        """Add a warning if `error` means that the server or a sender cannot be trusted."""
        for kinds, title, advice in _ADVICE:
            if isinstance(error, kinds):
                heading = f"{title} in {room}" if room else title
                self.active[heading] = {"id": heading, "title": heading, "advice": advice, "detail": error.message}
                return

    def dismiss(self, warning: str) -> None:
        """Hide a warning until its cause occurs again."""
        self.active.pop(warning, None)
