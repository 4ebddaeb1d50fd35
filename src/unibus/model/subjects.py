"""The NATS subjects of a bus. Callers must validate each token with `model.names` or `crypto.nkeys`.

`<user>` is the user's id (`U…`), so nats-server's own permissions prevent sender spoofing:

    room.<room>.msg.<user>       stored frames of a room, published by that user (through the ingest service)
    room.<room>.sig.<user>.<to>  signals of that user, to `all` or to one other user; never stored
    dlv.<user>.<token>           one delivery: frames that the daemon's consumer pushes to one reader
    ctl.<user>.deliver           request to the daemon: open a delivery
    ev.<user>                    announcements to one user: a log has a new head
    _INBOX_<user>.>              that user's replies
    $JS.FC.ROOMS.<c>.<t>         flow control replies from a delivery's reader; both parts are unguessable
    $JS.FC.<d>.<a>.ROOMS.<c>.<t> the same with a domain and an account's hash, which nats-server 2.16 adds
"""

STREAM = "ROOMS"
STORED = "room.*.msg.*"
ALL = "all"
"""The recipient of a signal to the whole room. No user has this name, because an nkey begins with `U`."""
SLOW_HEARTBEAT_HEADER = "Unibus-Slow-Heartbeat"
"""On a delivery request, allows the node to send idle heartbeats only every `SLOW_HEARTBEAT_INTERVAL` seconds."""
SLOW_HEARTBEAT_INTERVAL = 30
DELIVER = "deliver"
FLOW_CONTROL = (f"$JS.FC.{STREAM}.*.*", f"$JS.FC.*.*.{STREAM}.*.*")


def room_messages(room: str, sender: str = "*") -> str:
    """Return the subject for stored frames from `sender` in `room`."""
    return f"room.{room}.msg.{sender}"


def room_signals(room: str, sender: str = "*", to: str = ALL) -> str:
    """Return the subject for signals from `sender` to one user or to all members. `*` matches any."""
    return f"room.{room}.sig.{sender}.{to}"


def delivery(user: str, token: str) -> str:
    """Return a delivery's push subject. The reader must subscribe to it without wildcards."""
    return f"dlv.{user}.{token}"


def control(user: str, verb: str) -> str:
    """Return the subject for requests from `user` to the daemon."""
    return f"ctl.{user}.{verb}"


def events(user: str) -> str:
    """Return the subject on which new log heads are announced to `user`."""
    return f"ev.{user}"


def inbox_prefix(user: str) -> str:
    """Return the prefix of the user's reply subjects."""
    return f"_INBOX_{user}"
