"""The bodies with which a nightly backup chooses rooms, and leaves their messages out."""

from typing import Annotated

from pydantic import Field

from unibus.model.api.response import Response
from unibus.model.backup import Count, RoomId
from unibus.model.bodies import StrictModel
from unibus.model.names import ROOM_ID

SHORT_LIVED_SECONDS = 31 * 86_400
"""A room is short-lived if its age limit is at most this. A backup can leave out only such a room's messages."""


class RoomSizes(Response):
    """Estimated bytes of messages: of each short-lived room that can be left out, by id, and of all other rooms."""

    short_lived: dict[RoomId, Count]
    other_bytes: Count


class PartialBackupRequest(StrictModel):
    """The ids of the short-lived rooms whose messages to leave out, separated by spaces.

    A JSON array would limit the request to about 260 rooms, because a node refuses a body with many items.
    """

    omit: Annotated[str, Field(pattern=f"^{ROOM_ID.pattern}( {ROOM_ID.pattern})*$")]
