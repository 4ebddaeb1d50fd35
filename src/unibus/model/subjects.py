"""The NATS subjects of a bus. Every part of one is checked before, by `model.names` or `crypto.nkeys`.

`<user>` is the identity's public nkey (`U…`), so nats-server's own permissions keep anybody from faking a sender:

    room.<room>.msg.<user>       stored frames of a room, published by that user (through the ingest service)
    room.<room>.sig.<user>.<to>  signals of that user, to `all` or to one other user; never stored
    dlv.<user>.<token>           one delivery: frames that the daemon's consumer pushes to one reader
    ctl.<user>.deliver           request to the daemon: open a delivery
    ev.<user>                    announcements to one user: a log has a new head
    _INBOX_<user>.>              that user's replies
    $JS.FC.ROOMS.<c>.<t>         flow control answers of a delivery's reader; both parts are unguessable
"""

STREAM = "ROOMS"
STORED = "room.*.msg.*"
ALL = "all"
"""The recipient of a signal to the whole room. No user has this name, because an nkey begins with `U`."""
DELIVER = "deliver"
FLOW_CONTROL = f"$JS.FC.{STREAM}.*.*"


def room_messages(room: str, sender: str = "*") -> str:
    """Where `sender` publishes frames that are stored in `room`; `*` for all senders."""
    return f"room.{room}.msg.{sender}"


def room_signals(room: str, sender: str = "*", to: str = ALL) -> str:
    """Where `sender` publishes signals in `room`, to all or to one user; `*` for all senders or recipients."""
    return f"room.{room}.sig.{sender}.{to}"


def delivery(user: str, token: str) -> str:
    """Where one delivery's frames arrive. The reader must subscribe to exactly this subject, without wildcards."""
    return f"dlv.{user}.{token}"


def control(user: str, verb: str) -> str:
    """Where `user` sends a request to the daemon."""
    return f"ctl.{user}.{verb}"


def events(user: str) -> str:
    """Where `user` is told about new heads of logs."""
    return f"ev.{user}"


def inbox_prefix(user: str) -> str:
    """The prefix of all reply subjects of `user`."""
    return f"_INBOX_{user}"
