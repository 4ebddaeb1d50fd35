"""`unibus room invitations|accept|decline`."""

from typing import TYPE_CHECKING

import click

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, local_time, sanitize
from unibus.errors import NotFoundError

if TYPE_CHECKING:
    from unibus import Client, Room, RoomInvitation


@click.command("invitations")
@pass_cli
def invitations(cli: CliContext) -> None:
    """List your unanswered invitations.

    Anyone can invite you to a room with any name, so check who it is from.
    """
    items = cli.run_with_client(lambda client: client.invitations())
    cli.print_table(
        [
            {"room": i.room_id, "name": i.name, "inviter": i.inviter, "role": i.role, "at": int(i.at.timestamp())}
            for i in items
        ],
        ["name", "from", "role", "invited", "id"],
        ([i.name, i.inviter, i.role, f"{local_time(i.at.timestamp()):%Y-%m-%d %H:%M}", i.room_id] for i in items),
    )


@click.command("accept", epilog=examples("unibus room accept ops", "unibus room accept deploy --from alice"))
@click.argument("room")
@click.option(
    "--from", "inviter", metavar="HANDLE", help="Accept only an invitation from this user. Use it in scripts."
)
@pass_cli
def accept(cli: CliContext, room: str, inviter: str | None) -> None:
    """Accept an invitation to a room.

    A name that is, or looks like, that of one of your rooms is refused.
    """

    async def run(client: "Client") -> "tuple[Room, str | None]":
        matches = [item for item in await client.invitations() if room in {item.name, item.room_id}]
        invitation: RoomInvitation | str = room
        if inviter is not None:
            matches = [item for item in matches if item.inviter == inviter]
            if len(matches) != 1:
                count = "several invitations" if matches else "no invitation"
                raise NotFoundError(f"you have {count} to {room!r} from {inviter}: see unibus room invitations")
            invitation = matches[0]
        target = await client.accept(invitation)
        return target, next((item.inviter for item in matches if item.room_id == target.id), None)

    target, invited_by = cli.run_with_client(run)
    text = f"joined {sanitize(target.name)}" + (f", invited by {invited_by}" if invited_by else "")
    cli.print_result({"room": target.id, "name": target.name, "inviter": invited_by}, text)


@click.command("decline")
@click.argument("room")
@pass_cli
def decline(cli: CliContext, room: str) -> None:
    """Decline an invitation to a room."""
    cli.run_with_client(lambda client: client.decline(room))
    cli.print_result({"declined": room}, f"declined the invitation to {sanitize(room)}")
