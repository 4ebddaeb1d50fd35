"""`unibus blob`: files in a room, encrypted before they leave this machine, checked before they get their name here."""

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
    """A command that knows an id which begins with a dash from an option: one id in 64 does."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, [_AS_ID + arg if arg.startswith("-") and _is_id(arg) else arg for arg in args])


_AS_ID = "id:"


def _own_name(path: str) -> str:
    """What the file at `path` is called, if a blob can be called that. Raises InvalidInputError."""
    try:
        return check_blob_name(Path(path).absolute().name)
    except InvalidInputError as error:
        raise InvalidInputError(f"{error.message}: give another with --name") from error


@click.group("blob", short_help="files in a room")
def command() -> None:
    """Files in a room, encrypted on this machine. ROOM is a room's name or id, BLOB a blob's id or unique name."""


@command.command(
    "put",
    short_help="store a file",
    epilog=examples("unibus blob put ops report.pdf", "tar cz reports | unibus blob put ops - --name reports.tgz"),
)
@click.argument("room")
@click.argument("path")
@click.option("--name", help="what members see; needed for standard input (PATH is -)  [default: the file's name]")
@click.option("--type", "media_type", help="the media type, such as image/png")
@pass_shared
def put(shared: Shared, room: str, path: str, name: str | None, media_type: str | None) -> None:
    """Store a file in ROOM. If it is cut off, the same command continues."""
    if path == "-" and name is None:
        raise click.UsageError("standard input has no name: give one with --name")
    shown = _own_name(path) if name is None else name

    async def store(found: "Room") -> str:
        source = sys.stdin.buffer if path == "-" else Path(path)
        with stages(transfer=True) as show:
            progress = partial(show, shown)
            return await found.put_blob(
                source, shown, media_type=media_type, resume=shared.uploads_path, progress=progress
            )

    blob = shared.in_room(room, store)
    shared.tell({"room": room, "blob": blob, "name": shown}, f"stored {printable(shown)}", f"  id  {blob}")


@command.command(
    "get",
    cls=TakesIds,
    short_help="fetch a file",
    epilog=examples("unibus blob get ops report.pdf", "unibus blob get ops report.pdf /tmp/copy.pdf"),
)
@click.argument("room")
@click.argument("blob")
@click.argument("path", required=False, type=click.Path(path_type=Path))
@pass_shared
def get(shared: Shared, room: str, blob: str, path: Path | None) -> None:
    """Fetch a blob into a new file, by default of its own name here. If it is cut off, the same command continues."""
    if path == Path("-"):
        raise click.UsageError("a blob is fetched into a file, not to standard output: name one")

    async def fetch(found: "Room") -> tuple["Blob", Path]:
        meant = await _find(found, blob)
        target = _target(meant.name, path)
        with stages(transfer=True) as show:
            return await found.get_blob(meant.id, target, progress=partial(show, meant.name)), target

    fetched, target = shared.in_room(room, fetch)
    shared.tell(
        {**_facts(fetched), "path": str(target)},
        f"fetched {printable(str(target))}, {show_size(fetched.size)}, from {fetched.handle}",
    )


@command.command("list", short_help="the files of a room")
@click.argument("room")
@pass_shared
def list_blobs(shared: Shared, room: str) -> None:
    """The blobs of a room, each with its manifest verified."""
    blobs = shared.in_room(room, lambda found: found.blobs(on_rejected=_refused))
    rows = ([b.name, show_size(b.size), b.handle, f"{b.stored_at.astimezone():%Y-%m-%d %H:%M}", b.id] for b in blobs)
    shared.tell_each(map(_facts, blobs), ["name", "size", "from", "stored", "id"], rows)


@command.command("rm", cls=TakesIds, short_help="delete a file")
@click.argument("room")
@click.argument("blob")
@pass_shared
def remove(shared: Shared, room: str, blob: str) -> None:
    """Delete a blob: one of yours, or any as an owner of the room."""

    async def delete(found: "Room") -> str:
        # By its id, also one whose manifest does not verify can be deleted.
        named = blob.removeprefix(_AS_ID)
        meant = named if _is_id(named) else (await _find(found, named)).id
        await found.delete_blob(meant)
        return meant

    deleted = shared.in_room(room, delete)
    shared.tell({"room": room, "deleted": deleted}, f"deleted {deleted}")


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
        raise NotFoundError(
            f"several blobs are called {text!r}: name one by its id, such as the newest, {newest.id}; {listed}"
        )
    raise NotFoundError(f"there is no blob {text!r} in this room: {listed}")


def _target(name: str, path: Path | None) -> Path:
    if path is not None and not path.is_dir():
        return path
    if name[0] in ".-~":
        # Chosen by somebody else: such a name could make a shell's start-up file, or pass for an option later.
        raise InvalidInputError(f"this blob is called {name!r}: say where to write it, as a third argument")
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
    note(f"refused a blob: {printable(refusal.error.message)} ({refusal.error.code})")
