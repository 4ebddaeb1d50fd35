"""What the pager needs from the program that keeps a user connected."""

from collections.abc import Mapping
from typing import Protocol

from unibus._util.tasks import BackgroundTasks
from unibus.apps.pager.changes import Changes
from unibus.apps.pager.notice import Notice
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.pager.rooms.feed import RoomFeed
from unibus.apps.pager.self_test.verdict import Failure
from unibus.apps.pager.system.status import SystemStatus


class UserSession(Protocol):
    """One user's rooms and preferences. The web interface's `Session` implements it."""

    preferences: Preferences
    changes: Changes
    status: SystemStatus
    tasks: BackgroundTasks

    @property
    def feeds(self) -> Mapping[str, RoomFeed]:
        """The user's rooms, by room id."""

    @property
    def local_gateway(self) -> str | None:
        """The user id of the gateway whose key is on this machine. Only its messages may lead with their source."""

    @property
    def own_gateway(self) -> str | None:
        """The user id of the gateway that the self-test watches, if there is one."""

    @property
    def has_evidence(self) -> bool:
        """Whether every link has been tested, so that the lack of a failure means that alerts can arrive."""

    def find_failure(self, *, pushes_work: bool = True) -> Failure | None:
        """Return why alerts cannot arrive at this moment, if a cause is known."""

    def count_waiting(self) -> int:
        """Return the number of "Needs attention": problems, message requests and unacknowledged open items."""

    def problems(self) -> list[Notice]:
        """Return the problems of the system itself, which are among the `status_notices`."""

    def status_notices(self) -> list[Notice]:
        """Return the notices that are not about messages, for as long as each applies."""

    def describe_silenced(self) -> str:
        """Say which rooms do not notify of every message, or return "" if all do."""
