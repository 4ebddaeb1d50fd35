"""`unibus blob`: files in a room, encrypted before upload and verified on download."""

import sys
from functools import partial
from pathlib import Path

import click

from unibus._util.files import shell_quote
from unibus._util.platforms import WINDOWS
from unibus.cli.context import CliContext, OutputPath, pass_cli
from unibus.cli.output import examples, format_time, print_note, sanitize
from unibus.cli.progress import progress_bar
from unibus.errors import InvalidInputError, NotFoundError
from unibus.model.blobs import check_blob_id, check_blob_name, normalize_blob_name, windows_file_name
from unibus.model.sizes import format_size
lazy from unibus import Blob, RejectedFrame, Room


class BlobIdCommand(click.Command):
    """A command that accepts blob ids that start with a dash. One id in 64 starts with a dash."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, prefixing such ids so that click does not treat them as options."""
        return super().parse_args(
            ctx, [_ID_PREFIX + arg if arg.startswith("-") and _is_id(arg) else arg for arg in args]
        )


_ID_PREFIX = "id:"


def _default_name(path: str) -> str:
    try:
        return check_blob_name(normalize_blob_name(Path(path).absolute().name))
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
@click.argument("path", type=click.UNPROCESSED)
@click.option("--name", help="Name shown to members. Required if PATH is -.  [default: the file's name]")
@click.option("--type", "media_type", help="Media type, such as image/png.")
@pass_cli
def put(cli: CliContext, room: str, path: str, name: str | None, media_type: str | None) -> None:
    """Upload a file to a room.

    PATH can be - for standard input. To resume an interrupted upload, run the same command again.
    """
    if path == "-" and name is None:
        raise click.UsageError("--name is required when reading from standard input")
    blob_name = _default_name(path) if name is None else normalize_blob_name(name)

    async def upload(target_room: Room) -> Blob:
        source = sys.stdin.buffer if path == "-" else Path(path)
        with progress_bar(transfer=True) as update:
            progress = partial(update, blob_name)
            return await target_room.put_blob(
                source, blob_name, media_type=media_type, resume=cli.uploads_path, progress=progress
            )

    blob = cli.run_in_room(room, upload).id
    cli.print_result({"room": room, "blob": blob, "name": blob_name}, f"stored {sanitize(blob_name)}", f"  id  {blob}")


@command.command(
    "get",
    cls=BlobIdCommand,
    epilog=examples("unibus blob get ops report.pdf", "unibus blob get ops report.pdf /tmp/copy.pdf"),
)
@click.argument("room")
@click.argument("blob")
@click.argument("path", required=False, type=OutputPath(dir_okay=True))
@pass_cli
def get(cli: CliContext, room: str, blob: str, path: Path | None) -> None:
    """Download a blob to a new file.

    PATH defaults to the blob's name. To resume an interrupted download, run the same command again.
    """

    async def download(target_room: Room) -> tuple[Blob, Path]:
        entry = await _find_blob(target_room, blob)
        destination = _destination_path(entry.name, path)
        with progress_bar(transfer=True) as update:
            return await target_room.get_blob(entry.id, destination, progress=partial(update, entry.name)), destination

    result, destination = cli.run_in_room(room, download)
    cli.print_result(
        {**_to_json(result), "path": str(destination)},
        f"fetched {sanitize(str(destination))}, {format_size(result.size)}, from {result.handle}",
    )


@command.command("list")
@click.argument("room")
@pass_cli
def list_blobs(cli: CliContext, room: str) -> None:
    """List the blobs in a room."""
    blobs = cli.run_in_room(room, lambda target_room: target_room.blobs(on_rejected=_report_rejected))
    rows = (
        [
            blob.name,
            format_size(blob.size),
            blob.handle,
            format_time(blob.stored_at.timestamp()),
            blob.id,
        ]
        for blob in blobs
    )
    cli.print_table(map(_to_json, blobs), ["name", "size", "from", "stored", "id"], rows)


@command.command("remove", cls=BlobIdCommand)
@click.argument("room")
@click.argument("blob")
@pass_cli
def remove(cli: CliContext, room: str, blob: str) -> None:
    """Delete a blob.

    Room owners can delete any blob, other members only their own.
    """

    async def delete(target_room: Room) -> str:
        # Skip the lookup for ids, so that a blob with an invalid manifest can be deleted.
        name_or_id = blob.removeprefix(_ID_PREFIX)
        blob_id = name_or_id if _is_id(name_or_id) else (await _find_blob(target_room, name_or_id)).id
        await target_room.delete_blob(blob_id)
        return blob_id

    deleted_id = cli.run_in_room(room, delete)
    cli.print_result({"room": room, "deleted": deleted_id}, f"deleted {deleted_id}")


def _is_id(text: str) -> bool:
    try:
        check_blob_id(text)
    except InvalidInputError:
        return False
    return True


async def _find_blob(room: Room, text: str) -> Blob:
    text = text.removeprefix(_ID_PREFIX)
    if _is_id(text):
        return await room.blob(text)
    name = normalize_blob_name(text)
    matches = [blob for blob in await room.blobs(on_rejected=_report_rejected) if blob.name == name]
    hint = f"see unibus blob list {shell_quote(room.name)}"
    if len(matches) == 1:
        return matches[0]
    if matches:
        newest = max(matches, key=lambda blob: blob.stored_at)
        raise NotFoundError(f"several blobs are named {text!r}: use an id, such as the newest, {newest.id}; {hint}")
    raise NotFoundError(f"no blob named {text!r} in this room: {hint}")


def _destination_path(name: str, path: Path | None) -> Path:
    if path is not None and not path.is_dir():
        return path
    if name[0] in ".-~":
        # The uploader chose the name: it could create a shell startup file, or be mistaken for an option later.
        raise InvalidInputError(f"the blob's name {name!r} is unsafe as a file name: pass a destination PATH")
    return (path or Path()) / (windows_file_name(name) if WINDOWS else name)


def _to_json(blob: Blob) -> dict[str, object]:
    return {
        "blob": blob.id,
        "name": blob.name,
        "bytes": blob.size,
        "type": blob.media_type,
        "handle": blob.handle,
        "sender": blob.sender_id,
        "stored_at": blob.stored_at.isoformat(),
    }


def _report_rejected(rejection: RejectedFrame) -> None:
    print_note(f"rejected a blob: {sanitize(rejection.error.message)} ({rejection.error.code})")
