"""Vectors for the frame rules with state: what one reader reports for a series of frames."""

from tests.support.builders import ANY_DIGEST, SIGNED_AT
from tests.vectors.device_builder import DeviceBus, DeviceRoom
from tests.vectors.logs import Json
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import FrameContent, MessageWithHeaders, seal_frame
from unibus.crypto.heads import Head
from unibus.model.bodies import DeviceRevoke, RoomDelete, RoomRemove, RoomRetention
from unibus.model.headers import add_headers
from unibus.model.subjects import room_messages

COMMENT = (
    "Each sequence is one new reader, who reads from the beginning and has every room key. Steps: `logs` says how many "
    "records the server has from now on, which the reader has fetched. `idle_seconds` pass without a frame. A frame "
    "makes the reader report `errors`, in order, and return `messages` messages. `sending_blocked` is the error, if "
    "any, with which the client now refuses to send."
)
# Numbers of records in the room's log, and in the directory.
JOINED, DELETED, REMOVED, LIMITED = 3, 6, 7, 8
LINKED, PHONE_REVOKED = 5, 6
INVALID, MISSING, REPLAYED, REORDERED = "frame-invalid", "frame-missing", "frame-replayed", "frame-reordered"
FORKED, HIDDEN, ROLLED_BACK = "log-forked", "epoch-hidden", "log-rolled-back"


class _Scenario:
    """Ada owns a room with bob and cyd. Later she removes bob, and revokes her phone."""

    def __init__(self) -> None:
        self.bus = bus = DeviceBus({})
        for name in ("bob", "cyd"):
            bus.append("ada", bus.admit(name))
        for name in ("ada", "ada/phone"):
            bus.append("ada", bus.add(name, garbage=True))
        self.room = room = DeviceRoom(bus, "ada", "sequences")
        for name in ("bob", "cyd"):
            room.append("ada", room.add(name))
        for by, counter, offset in (("bob", 1, None), ("bob", 3, 0), ("cyd", 5, None)):
            frame = {"frame": "5a" * 20, "session": b64u(bytes(16)), "counter": counter, "number": 1}
            room.append(by, RoomDelete.model_validate({**frame, "sender": bus.user(by), "offset": offset}))
        room.append("ada", RoomRemove(user=bus.user("bob"), epoch=room.epoch(), sealed=ANY_DIGEST))
        room.append("ada", RoomRetention(bytes=2**16))
        new_key = bus.new_key(["ada"], garbage=True)
        bus.append("ada", DeviceRevoke.model_validate({"devices": [bus.nkey("ada/phone")], **new_key}))

    def frame(
        self,
        by: str,
        counter: int,
        *errors: str,
        head: int = JOINED,
        directory: int = LINKED,
        session: int = 0,
        late: int = 0,
        forked: bool = False,
        wrong_key: bool = False,
        message: bytes = b"hello",
    ) -> Json:
        state = self.room.state
        room_head, directory_head = state.head_at(head), self.bus.directory.head_at(directory)
        assert room_head is not None
        assert directory_head is not None
        room_head = Head(head, bytes(32)) if forked else room_head
        content = FrameContent((SIGNED_AT + late) * 1000, room_head, directory_head, (message,))
        epoch = state.epoch_ref(state.epoch_at(head))
        key = bytes(32) if wrong_key else self.room.key(epoch.number)
        frame = seal_frame(self.bus.identity(by).signing, key, epoch, bytes([session] * 16), counter, content)
        return {
            "subject": room_messages(state.id, self.bus.user(by)),
            "frame_hex": frame.data.hex(),
            "errors": errors,
            "messages": int(set(errors) <= {MISSING}),
        }


def _logs(room: int = JOINED, directory: int = LINKED) -> Json:
    return {"logs": {"room": room, "directory": directory}}


def _idle(seconds: int) -> Json:
    return {"idle_seconds": seconds}


def _blocked(error: str | None) -> Json:
    return {"sending_blocked": error}


def sequence_vectors() -> Json:
    """Build `sequences.json`."""
    scenario = _Scenario()
    sequences = _order(scenario) | _removals(scenario) | _conflicts(scenario)
    return {
        "comment": COMMENT,
        "bus": scenario.bus.id,
        "room": scenario.room.state.id,
        "directory_records": [raw.decode() for raw in scenario.bus.records],
        "room_records": [raw.decode() for raw in scenario.room.records],
        "room_keys_hex": [scenario.room.key(number).hex() for number in scenario.room.state.epochs],
        "sequences": [{"comment": comment, "steps": steps} for comment, steps in sequences.items()],
    }


def _order(scenario: _Scenario) -> dict[str, list[Json]]:
    frame = scenario.frame
    malformed = MessageWithHeaders(b"\0\1{")
    return {
        "a replay": [_logs(), frame("bob", 0), frame("bob", 1), frame("bob", 0, REPLAYED), frame("bob", 1, REPLAYED)],
        "each device and session counts for itself": [
            _logs(),
            frame("ada", 0),
            frame("ada/phone", 0),
            frame("ada", 0, session=1),
            frame("ada", 1),
        ],
        "an unknown kind is skipped, and leaves no gap": [
            _logs(),
            frame("bob", 0, message=add_headers({"kind": "future"}, b"")) | {"messages": 0},
            frame("bob", 1),
        ],
        "a gap is reported once": [_logs(), frame("bob", 0), frame("bob", 3, MISSING), frame("bob", 4)],
        "a session does not start at 0": [_logs(), frame("bob", 1, MISSING)],
        "reordering": [
            _logs(),
            frame("bob", 1, MISSING),
            frame("bob", 0, REORDERED),
            frame("bob", 0, REPLAYED),
            frame("bob", 2),
        ],
        "the replay window": [
            _logs(),
            frame("bob", 64, MISSING),
            frame("bob", 0, REPLAYED),
            frame("bob", 1, REORDERED),
        ],
        "a frame that fails after step 4 leaves no gap": [
            _logs(),
            frame("bob", 0, FORKED, forked=True),
            frame("bob", 1, INVALID, message=malformed),
            frame("bob", 2),
        ],
        "a frame that does not decrypt leaves a gap": [
            _logs(),
            frame("bob", 0, HIDDEN, wrong_key=True),
            frame("bob", 1, MISSING),
        ],
        "a deleted frame explains a gap": [_logs(DELETED), frame("bob", 0), frame("bob", 2)],
        "a deleted frame explains only itself": [_logs(DELETED), frame("bob", 2, MISSING)],
        "a deleted message, or a deletion for another sender, explains no gap": [
            _logs(DELETED),
            frame("bob", 0),
            frame("bob", 2),
            frame("bob", 4, MISSING),
            frame("bob", 6, MISSING),
        ],
        "a size limit explains any gap": [_logs(LIMITED), frame("cyd", 9, head=LIMITED)],
    }


def _removals(scenario: _Scenario) -> dict[str, list[Json]]:
    frame = scenario.frame
    return {
        "a removed sender, once a frame refers to the removal": [
            _logs(REMOVED),
            frame("bob", 0),
            frame("cyd", 0, head=REMOVED),
            frame("bob", 1, INVALID),
            frame("ada", 0),
        ],
        "a rejected frame does not enforce its heads": [
            _logs(REMOVED),
            frame("cyd", 0, FORKED, head=REMOVED, forked=True),
            frame("bob", 0),
        ],
        "a removed sender's timestamp": [
            _logs(REMOVED),
            frame("bob", 0, late=600),
            frame("bob", 1, INVALID, late=601),
        ],
        "a removed sender in an idle room": [_logs(REMOVED), _idle(310), frame("bob", 0, INVALID)],
        "an accepted frame restarts the idle time": [
            _logs(REMOVED),
            _idle(290),
            frame("bob", 0),
            _idle(290),
            frame("bob", 1),
        ],
        "a rejected frame does not restart the idle time": [
            _logs(REMOVED),
            _idle(290),
            frame("cyd", 0, FORKED, forked=True),
            _idle(20),
            frame("bob", 0, INVALID),
        ],
        "idle time before a removal does not count": [
            _logs(),
            _idle(290),
            _logs(REMOVED),
            _idle(20),
            frame("bob", 0),
        ],
        "a revoked device in an idle room": [
            _logs(directory=PHONE_REVOKED),
            frame("ada/phone", 0),
            _idle(310),
            frame("ada/phone", 1, INVALID),
        ],
        "a key that a revoked device has": [
            _logs(directory=PHONE_REVOKED),
            frame("cyd", 0),
            frame("cyd", 1, "old-epoch", directory=PHONE_REVOKED),
        ],
    }


def _conflicts(scenario: _Scenario) -> dict[str, list[Json]]:
    frame = scenario.frame
    return {
        "an owner's hidden epoch blocks sending until the server provides it": [
            _logs(),
            _blocked(None),
            frame("ada", 0, HIDDEN, head=REMOVED),
            _blocked(HIDDEN),
            _logs(DELETED),
            _blocked(HIDDEN),
            _logs(REMOVED),
            _blocked(None),
        ],
        "the newest hidden record counts": [
            _logs(),
            frame("ada", 0, ROLLED_BACK, head=DELETED),
            frame("ada", 1, ROLLED_BACK, head=JOINED + 1),
            _logs(JOINED + 1),
            _blocked(ROLLED_BACK),
            _logs(DELETED),
            _blocked(None),
        ],
        "a member cannot block sending": [
            _logs(),
            frame("cyd", 0, FORKED, forked=True),
            frame("cyd", 0, HIDDEN, head=REMOVED, session=1),
            _blocked(None),
        ],
        "a fork ends when the owner agrees at newer heads": [
            _logs(DELETED),
            frame("ada", 0, FORKED, forked=True),
            frame("ada", 1),
            _blocked(FORKED),
            frame("ada/phone", 0, head=DELETED),
            _blocked(FORKED),
            frame("ada", 2, head=DELETED),
            _blocked(None),
        ],
        "an owner's different key blocks sending until the device is revoked": [
            _logs(),
            frame("ada/phone", 0, HIDDEN, wrong_key=True),
            _blocked(HIDDEN),
            _logs(directory=PHONE_REVOKED),
            _blocked(None),
        ],
    }
