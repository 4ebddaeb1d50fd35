"""A deletion affects only the sender, frame and offset that it names."""

import pytest

from tests.support.builders import salt, user
from unibus.crypto.encoding import unb64u
from unibus.crypto.frames import Envelope
from unibus.crypto.nkeys import DeviceId
from unibus.model.bodies import RoomDelete
from unibus.model.room.deletions import Deletions

ADA, BOB, FRAME = user("ada"), user("bob"), "f" * 40
WHOLE_FRAME = RoomDelete(frame=FRAME, sender=ADA, session=salt("session"), counter=0, number=1)


@pytest.mark.parametrize(("offset", "hidden"), [(None, [True, True, True]), (1, [False, True, False])])
def test_hidden_messages(offset: int | None, hidden: list[bool]) -> None:
    deletions, body = Deletions(), WHOLE_FRAME.model_copy(update={"offset": offset})
    deletions.add(body, DeviceId(ADA))
    assert body.message_id == (FRAME if offset is None else f"{FRAME}-1")
    assert [deletions.hides(ADA, f"{FRAME}-{n}") for n in range(3)] == hidden
    assert deletions.count_remaining(ADA, FRAME, 3) == hidden.count(False)
    for sender, frame in ((BOB, FRAME), (ADA, "0" * 40)):
        assert not deletions.hides(sender, f"{frame}-1")
        assert deletions.count_remaining(sender, frame, 3) == 3


@pytest.mark.parametrize(("sender", "gap", "erased"), [(ADA, 1, 0), (ADA, 2, 1), (ADA, 5, 2), (BOB, 5, 0)])
def test_erased_frames_in_a_gap(sender: str, gap: int, erased: int) -> None:
    deletions = Deletions()
    for counter, offset in ((0, None), (3, None), (4, 0), (5, None)):
        deletions.add(WHOLE_FRAME.model_copy(update={"counter": counter, "offset": offset}), DeviceId(ADA))
    envelope = Envelope(epoch=1, device=DeviceId(sender), session=unb64u(WHOLE_FRAME.session), counter=5)
    assert deletions.count_erased(sender, envelope, gap) == erased
