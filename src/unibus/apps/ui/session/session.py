"""Keeps the user connected, follows their rooms, and publishes the state that every open page shows."""

import asyncio
import logging
import time
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import aclosing, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from unibus import Client, Profile, Room, RoomInvitation, connect
from unibus._errors import UnreachableError
from unibus._machine.profile_files import ProfileFile
from unibus._machine.server_layout import ServerLayout
from unibus._util.tasks import BackgroundTasks, cancel_tasks, log_internal_errors, wait_for_tick
from unibus._util.version import full_version
from unibus.apps._sources.identity import GatewayCache
from unibus.apps._sources.management import LocalGateway
from unibus.apps.pager.notice import Notice, describe_device, describe_invitation, describe_outage
from unibus.apps.pager.outlet import Outlet
from unibus.apps.pager.preferences.deliveries import LOCAL_OUTLET
from unibus.apps.pager.preferences.file import Preferences, save_members
from unibus.apps.pager.rooms.feed import HOSTED_RECENT_BYTES, RECENT_BYTES, RETRY_INTERVAL
from unibus.apps.pager.rooms.kinds import is_taken
from unibus.apps.pager.self_test.probes import ServerProbes, measure_heartbeat_age
from unibus.apps.pager.self_test.verdict import Evidence, Failure, ServerEvidence, find_failure
from unibus.apps.pager.system.room_problems import describe_invalid_key, describe_lost_room
from unibus.apps.pager.system.status import SystemStatus
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.outbox import Outbox
from unibus.apps.ui.session.timeline import RoomTimeline
from unibus.apps.ui.session.trust import Warnings
from unibus.apps.ui.session.unsent import UnsentStore
from unibus.apps.ui.views.devices import device_view, if_local
from unibus.apps.ui.views.local_keys import LocalKeys, describe_local_keys
from unibus.apps.ui.views.state import AccountView, InvitationView, ReadyView, StateView
from unibus.client.client import shareable_url, watch_logs
from unibus.errors import (
    AccessError,
    KeyStoreError,
    NotFoundError,
    RollbackError,
    UnavailableError,
    UnibusError,
    UnknownUserError,
)

# In seconds.
PROBE_TIMEOUT = 4.0
REQUEST_TIMEOUT = 15.0
LOCAL_MERGE_INTERVAL = 3.0
REJECTION_RETRY_INTERVAL = 60.0  # each attempt can add to the audit log
_REJECTED = "the bus rejects this server's key: it was revoked, or the node has lost data or is not to be trusted"
_log = logging.getLogger(__name__)


class Session:
    """One launch of the interface, for one user. A hosted user's has the session of the `host` that runs the process.

    Attributes:
        changes: Tells pages and outlets when to look again. Whoever changes something that they show must notify it.
        feeds: By room id. A room that the user has left stays, so that the page can say so.
        error: Why the last attempt to connect, or the last probe, failed.
        is_revoked: The node's last rejection said that this device was revoked. A node that was restored from too
            old a backup rejects the device too, but then nothing may be deleted.
        held_device_ids: The devices of all users whom this process serves. Their sessions share the set.
        node_names: The last name reported at each URL, to label nodes that are down.
        local_outlet: Shared by this machine's tabs and its desktop.
        outbox: The local page's, while the user has a profile that is not rejected. Hosted users have none.
        status: The problems of the system itself.
        tasks: Owns the background tasks of the process. Its users share them, and its operator learns of failures.
        probes: Set in a whole server, whose users share them.
        announcements: A marker that changes when the security journal grows or is read, or "" while it is empty.
    """

    def __init__(self, account: Account, host: Session | None = None, server_origin: str | None = None) -> None:
        self.account = account
        self.changes = account.changes
        self.hosted = host is not None
        self._server_origin = server_origin  # of the whole server that this process is part of
        self._host = host
        self.preferences = Preferences()
        self.warnings = Warnings(plain=self.hosted)
        self.feeds: dict[str, RoomTimeline] = {}
        self.invitations: list[RoomInvitation] = []
        self.held_device_ids: set[str] = host.held_device_ids if host else set()
        self.node_names: dict[str, str] = {}
        self.local_outlet = Outlet(self, LOCAL_OUTLET, LOCAL_MERGE_INTERVAL)
        self.outbox: Outbox | None = None
        self.status = SystemStatus(self.changes)
        self.tasks: BackgroundTasks = host.tasks if host else BackgroundTasks(log_internal_errors(_log))
        self.probes: ServerProbes | None = host.probes if host else None
        if server_origin:
            self.probes = ServerProbes(server_origin, ServerLayout.load())
        self._preferences_path: Path | None = None
        self._saved_preferences: dict[str, Any] | None = None  # what the file holds, if that is known
        self._save_lock = asyncio.Lock()
        self.announcements = ""
        self._client: Client | None = None
        self.error: UnibusError | None = None
        self._version = full_version()
        self.is_revoked = False
        self._has_gateway = False
        self._gateway_cache = GatewayCache()
        self._transfers: dict[str, float] = {}
        self._published_status: object = None
        self._state: tuple[int, StateView] | None = None  # with the count of changes that it includes

    @property
    def client(self) -> Client:
        """The connected client. Raises `UnreachableError` before the first connection."""
        if self._client is None:
            raise UnreachableError("not connected to a bus yet")
        return self._client

    @property
    def is_online(self) -> bool:
        """Whether the last probe succeeded, and so the directory is current."""
        return self._client is not None and self.error is None

    @property
    def can_read(self) -> bool:
        """Whether the bus is connected, and every room that may notify is being read."""
        feeds = [feed for feed in self.feeds.values() if feed.room.role and not self._is_silent(feed)]
        return self.is_online and all(feed.is_following and not feed.is_failing for feed in feeds)

    @property
    def has_evidence(self) -> bool:
        """Whether every link has been tested, so that the lack of a failure means that alerts can arrive."""
        return self.can_read and (self.probes is None or self.probes.evidence is not None)

    @property
    def local_gateway(self) -> str | None:
        """The user id of the gateway whose key is on this machine. Only its messages may lead with their source."""
        device = self._gateway_cache.find_device(self._client) if self._client else None
        return device.user_id if device else None

    @property
    def own_gateway(self) -> str | None:
        """The user id of the gateway that the self-test watches, if there is one."""
        return self.local_gateway if self.probes and self.probes.watches_gateway else None

    def describe_local_keys(self) -> LocalKeys:
        """Find out which gateway and which hosts in the directory are this machine."""
        client = self.client
        gateway = self._gateway_cache.find_device(client)
        return describe_local_keys(client.admin.directory, client.devices.current, gateway, self.held_device_ids)

    async def run(self) -> None:
        """Connect, and stay connected until cancelled. After a revocation, wait for a recovery."""
        self._forget_client()  # after an internal error, the client and its feeds are closed
        while True:
            profile = await self.account.wait()
            with self._keep_unsent(profile):
                try:
                    await self._repeat(partial(self._run_client, profile))
                except UnknownUserError as rejection:
                    self.is_revoked = rejection.extra.get("revoked") is True
            self._forget_client()
            if self._server_origin:
                await self._wait_out_rejection()
                continue
            if self.hosted:  # the rejection is not signed, so `Host` decides what it means
                self.error = UnknownUserError()
            self.account.rejected = True
            self.changes.notify()

    @contextmanager
    def _keep_unsent(self, profile: Profile) -> Iterator[None]:
        """Provide the `outbox` for a block that only a rejection ends normally. A revoked device's is then deleted."""
        if self.hosted:
            yield
            return
        with closing(UnsentStore(profile)) as store:
            self.outbox = Outbox(self, store)
            try:
                yield
            finally:
                self.outbox = None
            if self.is_revoked and not self._server_origin:  # a whole server treats a rejection as an outage
                try:
                    store.destroy()
                except KeyStoreError as error:
                    _log.warning("the drafts and unsent messages were not deleted: %s", error.message)

    def _forget_client(self) -> None:
        self._client = None
        self.error = None
        self.feeds = {}
        self.invitations = []

    async def _wait_out_rejection(self) -> None:
        """Treat it as an outage: it is not signed, and a server's owner may have no shell to pair browsers again."""
        self.error = AccessError(_REJECTED)
        self.changes.notify()
        _log.warning(_REJECTED)
        await asyncio.sleep(REJECTION_RETRY_INTERVAL)

    async def _repeat(self, operation: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await operation()
            except UnknownUserError:
                raise  # retries would only fill the audit log
            except UnibusError as error:
                self.error = error
                self.warnings.report(error)
            self._publish_status()
            await wait_for_tick(RETRY_INTERVAL)

    def _publish_status(self) -> None:
        """Signal a change only if a probe has found one. Another process with this profile can confirm a device."""
        devices = self._client.devices.unconfirmed if self._client else ()
        status = self.error and self.error.message, dict(self.warnings.active), devices
        if status != self._published_status:
            self._published_status = status
            self.changes.notify()

    async def _run_client(self, profile: Profile) -> None:
        path = ProfileFile.UI_PREFERENCES.beside(profile.state_path)
        if path != self._preferences_path:  # not for each attempt, which would forget who was told of the outage
            self.preferences = Preferences.load(path)
            self._saved_preferences = self.preferences.dump()
            self.warnings.known_losses = self.preferences.page.known_losses
            self._preferences_path = path
        async with connect(profile=profile, timeout=REQUEST_TIMEOUT) as client:
            rooms = await client.rooms(on_missing=self.warnings.report, on_invalid=self.warnings.skip_newer_room)
            with suppress(UnibusError):  # the Status page reports a damaged profile
                self._has_gateway = not self.hosted and LocalGateway.find(client.id) is not None
            self.held_device_ids.add(client.devices.current.id)  # a first run or a recovery creates a device
            self._client = client
            self.error = None
            rejected = asyncio.Event()
            tasks = self._start_following(client, rejected.set)
            try:
                self.follow(*rooms)
                with watch_logs(client, self.changes.notify):
                    await rejected.wait()
                with suppress(UnavailableError, RollbackError):
                    await client.users()  # only the rejection of a request says whether the device was revoked
            finally:
                await cancel_tasks(*tasks)
                await asyncio.gather(*(feed.close() for feed in self.feeds.values()))
        raise UnknownUserError

    def _start_following(self, client: Client, on_rejected: Callable[[], None]) -> list[asyncio.Task[None]]:
        """Start the tasks of one connection. `on_rejected` is called if the bus rejects this device."""

        async def repeat(operation: Callable[[], Awaitable[None]]) -> None:
            try:
                await self._repeat(operation)
            except UnknownUserError:
                on_rejected()

        operations: dict[str, Callable[[], Awaitable[None]]] = {
            "follow events": self._follow_events,
            "probe the bus": self._probe,
            "follow invites": self._follow_invites,
            "check rooms": self._follow_room_problems,
        }
        if not self.hosted:
            operations["watch nodes"] = partial(self.status.watch_nodes, client, lambda: self.is_online)
        if self.outbox:
            operations["send the outbox"] = self.outbox.run
        tasks = [self.tasks.supervise(partial(repeat, run), name) for name, run in operations.items()]
        return [*tasks, self.tasks.supervise(self._keep_saving, "save preferences")]

    async def save_preferences(self, change: Callable[[Preferences], None] = lambda _: None) -> None:
        """Save the preferences with a user's choice, which takes effect only once it is on the disk.

        Args:
            change: Makes the choice, in `notifications` or `page`. It is called with a copy to save, and then with the
                preferences in use.

        Raises:
            KeyStoreError: The file cannot be written, and nothing has changed.
        """
        await self._save_lock.acquire()
        write = asyncio.create_task(self._write_preferences(change))
        write.add_done_callback(lambda _: self._save_lock.release())
        await asyncio.shield(write)  # a cancellation cannot stop the thread that writes

    async def _write_preferences(self, change: Callable[[Preferences], None]) -> None:
        if self._preferences_path is None:
            raise UnreachableError("not connected to a bus yet")
        for feed in self.feeds.values():
            feed.save()
        changed = self.preferences.copy_choices()
        change(changed)
        is_new_choice = changed != self.preferences
        members = changed.dump()
        if members != self._saved_preferences:
            self._saved_preferences = None  # after a failure, `_keep_saving` writes the file again
            await asyncio.to_thread(save_members, self._preferences_path, members)
            self._saved_preferences = members
        # A thief's last choice must not outlast a reset.
        was_reset = changed.notifications.last_reset != self.preferences.notifications.last_reset
        if is_new_choice and not was_reset:
            change(self.preferences)
            self.changes.notify()

    async def _keep_saving(self) -> None:
        """Save what changes without a choice, such as read marks and cursors."""

        async def save() -> None:
            for feed in self.feeds.values():
                feed.save()
            if self.preferences.dump() != self._saved_preferences:
                with suppress(UnibusError):  # it is logged, and alerts work without the file
                    await self.save_preferences()

        try:
            async with aclosing(self.changes.follow()) as changes:
                async for _ in changes:
                    await asyncio.sleep(RETRY_INTERVAL)
                    await save()
        finally:
            await save()

    async def _follow_events(self) -> None:
        skip = self.warnings.skip_newer_room
        self.follow(*await self.client.rooms(on_missing=self.warnings.report, on_invalid=skip))
        await self.refresh_invitations()
        async with aclosing(self.client.events(invitations=True, devices=True, on_invalid=skip)) as events:
            async for event in events:
                if event.kind in {"invited", "uninvited"}:
                    if (event.kind == "invited") != any(item.room_id == event.room_id for item in self.invitations):
                        await self.refresh_invitations()
                elif event.room_id and event.room_id not in self.feeds:  # a device's event has no room
                    with suppress(NotFoundError):  # already removed again
                        self.follow(await self.client.room(event.room_id))
                elif event.kind == "deleted":
                    self.feeds[event.room_id].on_deleted(event)
                elif event.kind == "added" and event.user_id == self.client.user_id:
                    self.feeds[event.room_id].on_joined()
                self.changes.notify()

    async def refresh_invitations(self) -> None:
        """Fetch the unanswered invitations."""
        self.invitations = await self.client.invitations()
        self.changes.notify()

    async def _probe(self) -> None:
        """Detect an outage, which readers wait out silently. The request is not cut short, so that it can fail over."""
        if self._host and self._share_probe(self._host):
            return
        request = asyncio.create_task(self.client.users())
        try:
            await asyncio.wait([request], timeout=PROBE_TIMEOUT)
            if not request.done():
                self.error = UnreachableError("the bus is not responding")
                self._publish_status()
            await request
            if self._server_origin:  # this sends nothing, unless the mark is new or a restore has lost it
                await self.client.devices.declare_server(self._server_origin)
            problem = self.client.connection_error  # messages take another port than requests
            self.error = UnreachableError(problem) if problem else None
            if self.warnings.rolled_back:
                await self._check_rollback()
        finally:
            await cancel_tasks(request)

    def _share_probe(self, host: Session) -> bool:
        """Return whether the host's probe does for this user too: in an outage, and while nothing has changed."""
        if isinstance(host.error, UnavailableError):
            self.error = host.error
            return True
        if not host.is_online or self.error or self.warnings.rolled_back or self.client.connection_error:
            return False
        return host.client.admin.directory.sequence == self.client.admin.directory.sequence

    async def _follow_room_problems(self) -> None:
        async with aclosing(self.changes.follow()) as changes:
            async for _ in changes:
                if self.is_online:
                    await self._check_rooms()

    async def _check_rooms(self) -> None:
        """Find the rooms that this user is locked out of. The server's owner also learns of the gateway's."""
        lost_rooms = self.probes.lost_rooms if self.probes else {}
        problems = []
        if not self.hosted:
            problems = [describe_lost_room(room_id, reason) for room_id, reason in lost_rooms.items()]
        for room_id, feed in list(self.feeds.items()):
            await feed.check_key()
            if feed.key_problem or room_id in lost_rooms:
                feed.blocked_at = time.time()
            if feed.key_problem and not self._is_silent(feed):
                problems.append(describe_invalid_key(room_id, feed.label, feed.key_problem))
        self.status.track_rooms(problems)

    async def _follow_invites(self) -> None:
        async with aclosing(self.changes.follow()) as changes:
            async for _ in changes:
                await self._add_invited()

    async def _add_invited(self) -> None:
        """Add those who have joined to the rooms that were chosen for their invites. `_probe` updates the directory."""
        directory = self.client.admin.directory
        pending = self.preferences.page.invite_rooms
        for invite in [directory.invites[key] for key in pending if key in directory.invites]:
            rooms = pending[invite.id]
            while invite.state == "used" and rooms:
                feed = self.feeds.get(rooms[0])
                handle = str(invite.handle)
                try:
                    if feed and handle not in feed.room.members:
                        await feed.room.add(handle)
                except UnavailableError:
                    raise
                except UnibusError as error:
                    self.warnings.add(f"{handle} was not added to a room", "Add them under Room details.", error)
                rooms.pop(0)
            if not rooms or invite.state == "withdrawn":
                del pending[invite.id]
                self.changes.notify()

    async def _check_rollback(self) -> None:
        """Start again with the server's current rooms once a rollback is accepted."""
        missing: list[UnibusError] = []
        rooms = await self.client.rooms(on_missing=missing.append)
        if not missing:
            feeds, self.feeds = self.feeds, {}
            self.follow(*rooms)
            await asyncio.gather(*(feed.close() for feed in feeds.values()))
            self.warnings.end_rollback()

    async def forget_left_rooms(self) -> None:
        """Ask the bus for the user's rooms, and drop the cached messages of all others."""
        rooms = await self.client.rooms(on_missing=self.warnings.report, on_invalid=self.warnings.skip_newer_room)
        left = [self.feeds.pop(room_id) for room_id in self.feeds.keys() - {room.id for room in rooms}]
        self.follow(*rooms)
        await asyncio.gather(*(feed.close() for feed in left))

    def follow(self, *rooms: Room) -> None:
        """Start following the rooms that are new."""
        max_bytes = HOSTED_RECENT_BYTES if self.hosted else RECENT_BYTES
        for room in rooms:
            if room.id not in self.feeds:
                self.feeds[room.id] = RoomTimeline(
                    self.client, room, self.preferences, self.warnings, self.changes, max_bytes
                )
        names = Counter(feed.room.name for feed in self.feeds.values())
        for feed in self.feeds.values():
            if names[feed.room.name] > 1:  # an admin can add this user to a second room with the same name
                feed.label = f"{feed.room.name} ({feed.room.id[:8]})"
        self.changes.notify()

    @contextmanager
    def track_transfer(self, name: str) -> Iterator[Callable[[int, int], None]]:
        """Yield a progress callback whose values are published under `name`."""

        def update(done: int, total: int) -> None:
            self._transfers[name] = round(done / max(total, 1), 2)
            self.changes.notify()

        try:
            yield update
        finally:
            self._transfers.pop(name, None)
            self.changes.notify()

    def describe_silenced(self) -> str:
        """Say which rooms do not notify of every message, or return "" if all do."""
        labels = {room: feed.label for room, feed in self.feeds.items() if feed.room.role}
        return self.preferences.notifications.describe_silenced(labels if self._client else None)

    def problems(self) -> list[Notice]:
        """Return the problems of the system itself, which "Needs attention" lists."""
        rooms = self.status.describe_rooms(is_hosted=self.hosted)
        return list(filter(None, [self._outage(), *rooms, *self.status.list_problems(is_hosted=self.hosted)]))

    def count_waiting(self) -> int:
        """Return the number of "Needs attention": problems, message requests and unacknowledged open items."""
        waiting = sum(not is_taken(item) for feed in self.feeds.values() for item in feed.summarize().waiting)
        requests = sum(item.name.startswith("@") for item in self.invitations)
        return waiting + requests + len(self.problems())

    def status_notices(self) -> list[Notice]:
        """Return the notices that are not about messages, for as long as each applies."""
        devices = self._client.devices.unconfirmed if self._client else []
        return [*self.problems(), *map(describe_device, devices), *map(describe_invitation, self.invitations)]

    def _outage(self) -> Notice | None:
        if self.account.rejected and not self.hosted:
            return describe_outage("This device was revoked" if self.is_revoked else "You do not have access")
        self.status.track_outage(self.find_failure())
        return self.status.describe_outage(is_hosted=self.hosted)

    def refresh_outage(self) -> None:
        """Apply new evidence, even if no page or phone asks for it."""
        self.status.track_outage(self.find_failure())
        self.changes.notify()

    def find_failure(self, *, pushes_work: bool = True) -> Failure | None:
        """Return why alerts cannot arrive at this moment, if a cause is known.

        Notices leave `pushes_work` out, because each phone's problem has a notice of its own.
        """
        audible = [feed for feed in self.feeds.values() if not self._is_silent(feed)]
        server, heartbeat_age = self._select_server_evidence(audible)
        failing_room = next((feed.label for feed in audible if feed.is_failing), None)
        if failing_room is None and self.warnings.rolled_back and not self.hosted:
            failing_room = "a room"  # a room that the node has hidden since the start has no feed that could fail
        evidence = Evidence(
            is_disconnected=self.error is not None,
            failing_room=failing_room,
            server=server,
            heartbeat_age=heartbeat_age,
            pushes_work=pushes_work,
            has_failing_task=not self.hosted and bool(self.tasks.failing),
        )
        return find_failure(evidence)

    def _select_server_evidence(self, audible: list[RoomTimeline]) -> tuple[ServerEvidence, float | None]:
        """Return the probes' results and the heartbeat's age, as far as they concern this user."""
        if self.probes is None or self.probes.evidence is None:
            return ServerEvidence(), None
        gateway = self.own_gateway
        if self._host is None:
            return self.probes.evidence, measure_heartbeat_age(self.feeds.values(), gateway)
        has_check = any(feed.room.role and feed.room.id in self.probes.check_rooms for feed in audible)
        is_in_heartbeat_room = measure_heartbeat_age(audible, gateway) is not None
        if not has_check and not is_in_heartbeat_room:
            return ServerEvidence(), None
        heartbeat_age = measure_heartbeat_age([*self._host.feeds.values(), *audible], gateway)
        return self.probes.evidence.for_hosted_user(), heartbeat_age

    def _is_silent(self, feed: RoomTimeline) -> bool:
        return self.preferences.notifications.level(feed.room.id) == "none"

    async def states(self) -> AsyncGenerator[StateView]:
        """Yield the state whenever it changes. A slow page skips states, so nothing queues up."""
        previous = None
        async with aclosing(self.changes.follow()) as changes:
            async for _ in changes:
                state = self._shared_view()
                if state is not previous:
                    previous = state
                    yield state

    def _shared_view(self) -> StateView:
        """Build the view once after each change, for all pages. It is the same object until it differs."""
        count, state = self._state or (None, None)
        if state is None or count != self.changes.count:
            current = self._view()
            state = state if state is not None and state == current else current
            self._state = self.changes.count, state
        return state

    def _view(self) -> StateView:
        outage = self._outage()
        due = self.local_outlet.refresh()
        state = StateView(
            phase="connecting" if self.account.profile else "setup",
            version=self._version,
            theme=self.preferences.page.theme,
            error=self.warnings.explain(self.error) if self.error else None,
            warnings=list(self.warnings.active.values()),
            linking=self.account.linking,
            outage=outage.title if outage else None,
            outbox=self.outbox.version if self.outbox else None,
            next_notice=due.notice.id if due else None,
            withdrawn_notices=self.local_outlet.withdrawn(),
        )
        if self.account.rejected and not self.hosted:
            state.phase = "revoked" if self.is_revoked else "unknown"
        if self._client is None:
            return state
        state.phase = "ready"
        directory = self._client.admin.directory
        user = self._client.user
        local = self.describe_local_keys()
        url = shareable_url(self._client)
        problems = [{"title": notice.title, "body": notice.body} for notice in self.problems()]
        return ReadyView(
            **dict(state),
            bus=self._client.id,
            me=AccountView(
                handle=user.handle,
                admin=user.id in directory.admins,
                has_recovery_code=self._client.devices.recovery_key is not None,
                only_admin=directory.admins == {user.id},
                url=url,
                local_url=if_local(url),
            ),
            last_room=self.preferences.page.last_room,
            restored_from=self.preferences.page.restored_from,
            hosts={user.handle: user.hosts for user in directory.users.values() if user.hosts},
            own_host=local.own_host,
            directory=directory.sequence,
            verified=len(self.preferences.page.verified),
            announcements=self.announcements,
            transfers=self._transfers,
            problems=problems,
            has_gateway=self._has_gateway,
            waiting=self.count_waiting(),
            rooms=sorted(
                (feed.view(local) for feed in self.feeds.values()),
                key=lambda room: (room.direct, room.archived or not room.role, room.label.casefold()),
            ),
            new_devices=[device_view(self._client, device) for device in self._client.devices.unconfirmed],
            invitations=[
                InvitationView(
                    id=item.room_id,
                    name=item.name,
                    direct=item.name.startswith("@"),
                    inviter=item.inviter,
                    other_hosts=local.other_hosts.get(item.inviter, []),
                    role=item.role,
                )
                for item in self.invitations
            ],
        )
