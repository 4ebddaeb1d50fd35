"""Blob upload and download, and the authorization and validation of the blob routes."""

import asyncio
import io
import json
import os
import time
from collections.abc import Awaitable
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import aiohttp
import pytest

from tests.integration.bus.blobs.scenario import BlobScenario, list_names
from tests.support.builders import identity
from tests.support.internals import context_of, directory_of, state_of
from tests.support.seccomp import forbid_links
from unibus.client._blobs.manifests import seal_manifest
from unibus.crypto.blobs import CHUNK_BYTES, sealed_size
from unibus.crypto.encoding import b64u
from unibus.crypto.httpsig import sign
from unibus.errors import ForbiddenError, InvalidInputError, NotFoundError, UnibusError
from unibus.model.api.schemas import UploadView
from unibus.model.blobs import BlobManifest

pytestmark = pytest.mark.asyncio(loop_scope="module")

SIZES = [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, 9_000_000]
CIPHERTEXT = os.urandom(1000)
BLOB_ID = b64u(sha256(CIPHERTEXT).digest())


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("form", ["file", "stream"])
async def test_round_trip(scenario: BlobScenario, tmp_path: Path, size: int, form: str) -> None:
    data = os.urandom(size)
    (tmp_path / "source").write_bytes(data)
    source = tmp_path / "source" if form == "file" else io.BytesIO(data)
    blob = (await scenario.rooms["ada"].put_blob(source, "report.pdf", media_type="application/pdf")).id
    (info,) = await scenario.rooms["bob"].blobs()
    assert (info.id, info.name, info.size, info.handle) == (blob, "report.pdf", size, "ada")
    assert info.media_type == "application/pdf"
    assert await scenario.rooms["bob"].get_blob(blob, tmp_path / "target") == info
    assert (tmp_path / "target").read_bytes() == data
    assert list_names(tmp_path) == ["source", "target"]
    on_disk = scenario.endpoint.bytes_on_disk()
    assert b"report.pdf" not in on_disk
    assert size < 100 or data[:100] not in on_disk
    await scenario.rooms["ada"].delete_blob(blob)
    assert await scenario.rooms["bob"].blobs() == []
    assert scenario.stored_files() == []


async def test_download_works_without_hard_links(scenario: BlobScenario, tmp_path: Path) -> None:
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"for the stick"), "a")).id

    async def fetch() -> None:
        forbid_links()
        with pytest.raises(PermissionError):
            (tmp_path / "link").hardlink_to(tmp_path / "data")
        async with scenario.endpoint.connect_as("bob") as client:
            room = await client.room(scenario.room)
            await room.get_blob(blob, tmp_path / "target")
            with pytest.raises(InvalidInputError, match="already exists"):
                await room.get_blob(blob, tmp_path / "target")

    with ThreadPoolExecutor(1) as executor:  # the seccomp filter is discarded with this thread
        await asyncio.get_running_loop().run_in_executor(executor, asyncio.run, fetch())
    assert (tmp_path / "target").read_bytes() == b"for the stick"
    assert list_names(tmp_path) == ["target"]


async def test_identical_contents_get_different_ids(scenario: BlobScenario) -> None:
    room = scenario.rooms["ada"]
    assert (await room.put_blob(io.BytesIO(b"same"), "a")).id != (await room.put_blob(io.BytesIO(b"same"), "a")).id


async def test_listing_is_paginated(scenario: BlobScenario) -> None:
    stored_ids = {(await scenario.rooms["bob"].put_blob(io.BytesIO(b"x"), f"{n}")).id for n in range(5)}
    listed_ids, after = [], ""
    while True:
        _, _, body = await scenario.request("rex", "GET", f"?limit=2{after}")
        page = json.loads(body)
        listed_ids += [blob["id"] for blob in page["blobs"]]
        if page["next"] is None:
            break
        after = f"&after={page['next']}"
    assert listed_ids == sorted(stored_ids)
    assert [blob.name for blob in await scenario.rooms["rex"].blobs()] == ["0", "1", "2", "3", "4"]


def begin_body(size: int = len(CIPHERTEXT)) -> bytes:
    return json.dumps({"size": size}).encode()


UPLOAD = f"/{BLOB_ID}/upload"
COMPLETE = json.dumps({"manifest": b64u(bytes(300))}).encode()
REQUESTS: list[tuple[str, str, bytes]] = [
    ("PUT", UPLOAD, begin_body()),
    ("GET", UPLOAD, b""),
    ("PATCH", f"{UPLOAD}?offset=0", CIPHERTEXT),
    ("POST", UPLOAD, COMPLETE),
    ("DELETE", UPLOAD, b""),
    ("GET", "", b""),
    ("GET", f"/{BLOB_ID}", b""),
    ("HEAD", f"/{BLOB_ID}", b""),
    ("GET", f"/{BLOB_ID}/info", b""),
    ("DELETE", f"/{BLOB_ID}", b""),
]


async def test_non_member_gets_not_found(scenario: BlobScenario) -> None:
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"there"), "there")).id
    before = scenario.stored_files()
    for method, suffix, body in REQUESTS:
        for path in (suffix, suffix.replace(BLOB_ID, blob)):
            with pytest.raises(UnibusError) as exc_info:
                await scenario.request("eve", method, path, body)
            # A HEAD response has no body to carry the message.
            if method != "HEAD":
                assert (path, exc_info.value.message) == (path, "no such room, or you are not a member")
    assert scenario.stored_files() == before


async def test_reader_cannot_upload(scenario: BlobScenario) -> None:
    for method, suffix, body in REQUESTS[:5]:
        with pytest.raises(ForbiddenError):
            await scenario.request("rex", method, suffix, body)
    with pytest.raises(ForbiddenError):
        await scenario.rooms["rex"].put_blob(io.BytesIO(b"x"), "x")
    assert scenario.stored_files() == []


BAD_REQUESTS: list[tuple[str, str, bytes, str]] = [
    ("PUT", UPLOAD, begin_body(sealed_size(0) - 1), "invalid-input"),
    ("PUT", UPLOAD, begin_body(-1), "invalid-input"),
    ("PUT", UPLOAD, begin_body(2**60), "invalid-input"),
    ("PUT", UPLOAD, begin_body(11 * 2**30), "too-large"),
    ("PUT", UPLOAD, b'{"size": "1000"}', "invalid-input"),
    ("PUT", UPLOAD, b"\x00", "invalid-input"),
    ("PUT", UPLOAD, begin_body(999), "upload-conflict"),
    ("PUT", "/..%2F..%2Fx/upload", begin_body(), "invalid-input"),
    ("PUT", f"/{BLOB_ID[:-1]}%0A/upload", begin_body(), "invalid-input"),
    ("PUT", f"/{BLOB_ID}A/upload", begin_body(), "invalid-input"),
    ("PUT", "/%2e%2e/upload", begin_body(), "invalid-input"),
    ("GET", "/%00", b"", "invalid-input"),
    ("PATCH", UPLOAD, CIPHERTEXT, "invalid-input"),
    ("PATCH", f"{UPLOAD}?offset=-1", CIPHERTEXT, "invalid-input"),
    ("PATCH", f"{UPLOAD}?offset=1e3", CIPHERTEXT, "invalid-input"),
    ("PATCH", f"{UPLOAD}?offset={'9' * 1000}", CIPHERTEXT, "invalid-input"),
    ("PATCH", f"{UPLOAD}?offset={'9' * 16}", CIPHERTEXT, "invalid-input"),
    ("PATCH", f"{UPLOAD}?offset=1", CIPHERTEXT, "upload-conflict"),
    ("PATCH", f"{UPLOAD}?offset=1000", CIPHERTEXT, "upload-conflict"),
    ("PATCH", f"{UPLOAD}?offset=0", CIPHERTEXT + b"x", "too-large"),
    ("PATCH", f"{UPLOAD}?offset=0", bytes(8 * 2**20 + 1), "too-large"),
    ("PATCH", f"{UPLOAD}?offset=0", b"", "signature-invalid"),
    ("PATCH", f"/{b64u(bytes(32))}/upload?offset=0", CIPHERTEXT, "not-found"),
    ("POST", UPLOAD, COMPLETE, "invalid-input"),
    ("POST", UPLOAD, b'{"manifest": "="}', "invalid-input"),
    ("POST", UPLOAD, json.dumps({"manifest": "A" * 9000}).encode(), "too-large"),
    ("GET", f"/{BLOB_ID}", b"", "not-found"),
    ("GET", f"/{BLOB_ID}/info", b"", "not-found"),
    ("DELETE", f"/{BLOB_ID}", b"", "not-found"),
    ("GET", "?limit=-1", b"", "invalid-input"),
    ("GET", "?after=..", b"", "invalid-input"),
]


async def test_invalid_requests_change_nothing(scenario: BlobScenario) -> None:
    await scenario.request("bob", "PUT", UPLOAD, begin_body())
    before = scenario.stored_files()
    for method, suffix, body, code in BAD_REQUESTS:
        with pytest.raises(UnibusError) as exc_info:
            await scenario.request("bob", method, suffix, body)
        assert (method, suffix, body[:40], exc_info.value.code) == (method, suffix, body[:40], code)
    assert scenario.stored_files() == before
    _, _, response = await scenario.request("bob", "GET", UPLOAD)
    assert UploadView.model_validate_json(response) == UploadView(offset=0, size=len(CIPHERTEXT), stored=False)


async def test_part_must_match_its_signature(scenario: BlobScenario) -> None:
    await scenario.request("bob", "PUT", UPLOAD, begin_body())
    client, url = scenario.clients["bob"], f"{scenario.endpoint.url}/v1/rooms/{scenario.room}/blobs{UPLOAD}?offset=0"
    signed_headers = sign(
        identity("bob").signing,
        "PATCH",
        url,
        CIPHERTEXT,
        bus=client.id,
        created=int(time.time()),
        nonce=b64u(os.urandom(16)),
    )
    async with aiohttp.ClientSession() as session:
        for status, code in ((401, "signature-invalid"), (401, "nonce-replayed")):
            async with session.patch(url, data=CIPHERTEXT[::-1], headers=signed_headers) as response:
                assert response.status == status
                assert (await response.json(content_type=None))["type"].endswith(code)
    await scenario.request("bob", "PATCH", f"{UPLOAD}?offset=0", CIPHERTEXT)


async def test_running_digest_in_the_url_authenticates_a_part(scenario: BlobScenario) -> None:
    await scenario.request("bob", "PUT", UPLOAD, begin_body())
    client, half = scenario.clients["bob"], len(CIPHERTEXT) // 2

    async def patch(offset: int, prefix_digest: str, body: bytes, *, sent_to: str | None = None) -> tuple[int, str]:
        query = f"offset={offset}&prefix_digest={prefix_digest}"
        url = f"{scenario.endpoint.url}/v1/rooms/{scenario.room}/blobs{UPLOAD}?{query}"
        signed_headers = sign(
            identity("bob").signing,
            "PATCH",
            url,
            b"",
            bus=client.id,
            created=int(time.time()),
            nonce=b64u(os.urandom(16)),
        )
        async with (
            aiohttp.ClientSession() as session,
            session.patch((sent_to or url), data=body, headers=signed_headers) as response,
        ):
            payload = await response.json(content_type=None)
            return response.status, payload["type"].rpartition("/")[2].rpartition(":")[2] if "type" in payload else ""

    half_digest, full_digest = (b64u(sha256(data).digest()) for data in (CIPHERTEXT[:half], CIPHERTEXT))
    for body in (CIPHERTEXT[:half][::-1], CIPHERTEXT[: half - 1], b"", CIPHERTEXT):
        assert await patch(0, half_digest, body) == (422, "digest-mismatch")
    other = f"{scenario.endpoint.url}/v1/rooms/{scenario.room}/blobs{UPLOAD}?offset=0&prefix_digest={full_digest}"
    assert await patch(0, half_digest, CIPHERTEXT, sent_to=other) == (401, "signature-invalid")
    assert await patch(0, half_digest, CIPHERTEXT, sent_to=other.partition("&")[0]) == (401, "signature-invalid")
    assert await patch(0, "A", CIPHERTEXT[:half]) == (422, "digest-mismatch")
    assert (await patch(0, half_digest, CIPHERTEXT[:half]))[0] == 200
    # The digest must also cover all preceding parts.
    assert await patch(half, b64u(sha256(CIPHERTEXT[half:]).digest()), CIPHERTEXT[half:]) == (422, "digest-mismatch")
    assert (await patch(half, full_digest, CIPHERTEXT[half:]))[0] == 200
    _, _, view = await scenario.request("bob", "GET", UPLOAD)
    assert UploadView.model_validate_json(view).offset == len(CIPHERTEXT)


async def test_digest_mismatch_discards_the_upload(scenario: BlobScenario) -> None:
    blob = b64u(bytes(32))
    await scenario.request("bob", "PUT", f"/{blob}/upload", begin_body())
    await scenario.request("bob", "PATCH", f"/{blob}/upload?offset=0", CIPHERTEXT)
    room = scenario.rooms["bob"]
    client = scenario.clients["bob"]
    key = await context_of(client).keyring.get_key(state_of(room), 1)
    manifest = BlobManifest(name="x", size=1, key=b64u(bytes(32)))
    sealed = seal_manifest(
        blob, manifest, identity("bob").signing, key, state_of(room), directory_of(client), time.time()
    )
    with pytest.raises(UnibusError) as exc_info:
        await scenario.request("bob", "POST", f"/{blob}/upload", json.dumps({"manifest": b64u(sealed)}).encode())
    assert exc_info.value.code == "digest-mismatch"
    assert scenario.stored_files() == []


async def test_range_requests(scenario: BlobScenario) -> None:
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"x" * 100), "x")).id
    ciphertext = scenario.blob_dir(blob).joinpath("data").read_bytes()
    status, headers, body = await scenario.request("bob", "GET", f"/{blob}")
    assert (status, body, headers["Accept-Ranges"]) == (200, ciphertext, "bytes")
    status, headers, body = await scenario.request("bob", "GET", f"/{blob}", headers={"Range": "bytes=5-9"})
    assert (status, body, headers["Content-Range"]) == (206, ciphertext[5:10], f"bytes 5-9/{len(ciphertext)}")
    status, headers, body = await scenario.request("bob", "HEAD", f"/{blob}")
    assert (status, body, headers["Content-Length"]) == (200, b"", str(len(ciphertext)))
    url = f"{scenario.endpoint.url}/v1/rooms/{scenario.room}/blobs/{blob}"
    bus, nonce = scenario.clients["bob"].id, b64u(os.urandom(16))
    signed_headers = sign(identity("bob").signing, "GET", url, b"", bus=bus, created=int(time.time()), nonce=nonce)
    async with (
        aiohttp.ClientSession() as session,
        session.get(url, headers=signed_headers | {"Range": f"bytes={len(ciphertext)}-"}) as response,
    ):
        assert (response.status, response.headers["Content-Range"]) == (416, f"bytes */{len(ciphertext)}")


async def test_removed_member_loses_access(scenario: BlobScenario, tmp_path: Path) -> None:
    blob = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"x"), "x")).id
    room = scenario.rooms["bob"]
    await scenario.rooms["ada"].remove("bob")
    attempts: list[Awaitable[object]] = [
        room.get_blob(blob, tmp_path / "target"),
        room.put_blob(io.BytesIO(b"x"), "y"),
        room.blobs(),
        room.delete_blob(blob),
    ]
    for attempt in attempts:
        with pytest.raises(NotFoundError):
            await attempt
    later = (await scenario.rooms["ada"].put_blob(io.BytesIO(b"y"), "y")).id
    assert [info.name for info in await scenario.rooms["rex"].blobs()] == ["x", "y"]
    assert (await scenario.rooms["rex"].blob(later)).handle == "ada"


async def test_unknown_and_invalid_blob_ids(scenario: BlobScenario, tmp_path: Path) -> None:
    with pytest.raises(NotFoundError, match="no such blob"):
        await scenario.rooms["bob"].get_blob(BLOB_ID, tmp_path / "target")
    with pytest.raises(InvalidInputError):
        await scenario.rooms["bob"].get_blob("../x", tmp_path / "target")
