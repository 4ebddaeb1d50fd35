"""`unibus blob`: files in a room, encrypted before upload and verified on download."""

import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import examples, note, printable
from unibus.cli.progress import stages
from unibus.errors import InvalidInputError, NotFoundError
from unibus.files import shell_quote
from unibus.model.blobs import check_blob_name
from unibus.model.sizes import show_size

if TYPE_CHECKING:
    from unibus.client._blobs.manifests import Blob
    from unibus.client.messages import RejectedFrame
    from unibus.client.room import Room


class TakesIds(click.Command):
    """A command that accepts blob ids that start with a dash, as one in 64 does."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, prefixing such ids so that click does not treat them as options."""
        return super().parse_args(ctx, [_AS_ID + arg if arg.startswith("-") and _is_id(arg) else arg for arg in args])


_AS_ID = "id:"


def _own_name(path: str) -> str:
    try:
        return check_blob_name(Path(path).absolute().name)
    except InvalidInputError as error:
        raise InvalidInputError(f"{error.message}: choose another with --name") from error


@click.group("blob")
def command() -> None:
    """Upload and download encrypted files.

    ROOM is a room's name or id. BLOB is a blob's id or unique name.
    """


@command.command(
    "put",
    epilog=examples("unibus blob put ops report.pdf", "tar cz reports | unibus blob put ops - --name reports.tgz"),
)
@click.argument("room")
@click.argument("path")
@click.option("--name", help="Name shown to members. Required if PATH is -.  [default: the file's name]")
@click.option("--type", "media_type", help="Media type, such as image/png.")
@pass_shared
def put(cli: Shared, room: str, path: str, name: str | None, media_type: str | None) -> None:
    """Upload a file to a room.

    PATH can be - for standard input. To resume an interrupted upload, run the same command again.
    """
    if path == "-" and name is None:
        raise click.UsageError("--name is required when reading from standard input")
    shown = _own_name(path) if name is None else name

    async def store(found: "Room") -> str:
        source = sys.stdin.buffer if path == "-" else Path(path)
        with stages(transfer=True) as show:
            progress = partial(show, shown)
            return await found.put_blob(
                source, shown, media_type=media_type, resume=cli.uploads_path, progress=progress
            )

    blob = cli.in_room(room, store)
    cli.tell({"room": room, "blob": blob, "name": shown}, f"stored {printable(shown)}", f"  id  {blob}")


@command.command(
    "get",
    cls=TakesIds,
    epilog=examples("unibus blob get ops report.pdf", "unibus blob get ops report.pdf /tmp/copy.pdf"),
)
@click.argument("room")
@click.argument("blob")
@click.argument("path", required=False, type=click.Path(path_type=Path))
@pass_shared
def get(cli: Shared, room: str, blob: str, path: Path | None) -> None:
    """Download a blob to a new file.

    PATH defaults to the blob's name. To resume an interrupted download, run the same command again.
    """
    if path == Path("-"):
        raise click.UsageError("cannot download to standard output: PATH must be a file or directory")

    async def fetch(found: "Room") -> tuple["Blob", Path]:
        meant = await _find(found, blob)
        target = _target(meant.name, path)
        with stages(transfer=True) as show:
            return await found.get_blob(meant.id, target, progress=partial(show, meant.name)), target

    fetched, target = cli.in_room(room, fetch)
    cli.tell(
        {**_facts(fetched), "path": str(target)},
        f"fetched {printable(str(target))}, {show_size(fetched.size)}, from {fetched.handle}",
    )


@command.command("list")
@click.argument("room")
@pass_shared
def list_blobs(cli: Shared, room: str) -> None:
    """List the blobs in a room."""
    blobs = cli.in_room(room, lambda found: found.blobs(on_rejected=_refused))
    rows = ([b.name, show_size(b.size), b.handle, f"{b.stored_at.astimezone():%Y-%m-%d %H:%M}", b.id] for b in blobs)
    cli.tell_each(map(_facts, blobs), ["name", "size", "from", "stored", "id"], rows)


@command.command("rm", cls=TakesIds)
@click.argument("room")
@click.argument("blob")
@pass_shared
def remove(cli: Shared, room: str, blob: str) -> None:
    """Delete a blob.

    Room owners can delete any blob, other members only their own.
    """

    async def delete(found: "Room") -> str:
        # Skip the lookup for ids, so that a blob with an invalid manifest can be deleted.
        named = blob.removeprefix(_AS_ID)
        meant = named if _is_id(named) else (await _find(found, named)).id
        await found.delete_blob(meant)
        return meant

    deleted = cli.in_room(room, delete)
    cli.tell({"room": room, "deleted": deleted}, f"deleted {deleted}")


def _is_id(text: str) -> bool:
    from unibus.model.blobs import check_blob_id

    try:
        check_blob_id(text)
    except InvalidInputError:
        return False
    return True


async def _find(room: "Room", text: str) -> "Blob":
    text = text.removeprefix(_AS_ID)
    if _is_id(text):
        return await room.blob(text)
    found = [blob for blob in await room.blobs(on_rejected=_refused) if blob.name == text]
    listed = f"see unibus blob list {shell_quote(room.name)}"
    if len(found) == 1:
        return found[0]
    if found:
        newest = max(found, key=lambda blob: blob.stored_at)
        raise NotFoundError(f"several blobs are named {text!r}: use an id, such as the newest, {newest.id}; {listed}")
    raise NotFoundError(f"no blob named {text!r} in this room: {listed}")


def _target(name: str, path: Path | None) -> Path:
    if path is not None and not path.is_dir():
        return path
    if name[0] in ".-~":
        # The uploader chose the name: it could create a shell startup file, or be mistaken for an option later.
        raise InvalidInputError(f"the blob's name {name!r} is unsafe as a file name: pass a destination PATH")
    return (path or Path()) / name


def _facts(blob: "Blob") -> dict[str, object]:
    return {
        "blob": blob.id,
        "name": blob.name,
        "bytes": blob.size,
        "type": blob.manifest.media_type,
        "handle": blob.handle,
        "sender": blob.sender,
        "stored_at": blob.stored_at.isoformat(),
    }


def _refused(refusal: "RejectedFrame") -> None:
    note(f"rejected a blob: {printable(refusal.error.message)} ({refusal.error.code})")
