"""Validation of blob names, IDs and manifests."""

import pytest
from pydantic import ValidationError

from unibus.crypto.encoding import b64u
from unibus.errors import InvalidInputError
from unibus.model.blobs import BlobManifest, check_blob_id, check_blob_name, normalize_blob_name, windows_file_name

ID = b64u(bytes(32))


@pytest.mark.parametrize(
    "name", ["a", "report 2.pdf", ".env", "-rf", "ключ.txt", "日本.png", "a" * 255, "..a", "\U0001fae9.png", "e\u0301"]
)
def test_valid_name(name: str) -> None:
    assert check_blob_name(name) == name
    assert BlobManifest(name=name, size=0, key=ID).name == name


@pytest.mark.parametrize(
    "name",
    [
        "", ".", "..", "/", "a/b", "../a", "/etc/passwd", "a\\b", "..\\a", "a\0b", "a\nb", "\x1b[2J", "a\u202eb",
        "a\u200bb", "a\u2028b", "\ud800", "\U00013439", "a" * 256, "é" * 128,
    ],
    ids=ascii,
)  # fmt: skip
def test_invalid_name(name: str) -> None:
    with pytest.raises(InvalidInputError):
        check_blob_name(name)
    with pytest.raises(ValidationError):
        BlobManifest(name=name, size=0, key=ID)


def test_valid_id() -> None:
    assert check_blob_id(ID) == ID


@pytest.mark.parametrize(
    "text", ["", ".", "..", ID[:-1], ID + "A", ID[:-1] + "B", "../" + ID[3:], ID[:-1] + "\n", ID[:-1] + "=", "é" * 43]
)
def test_invalid_id(text: str) -> None:
    with pytest.raises(InvalidInputError):
        check_blob_id(text)


@pytest.mark.parametrize(
    "text",
    [
        '{"name":"a","size":-1,"key":"%s"}',
        '{"name":"a","size":1.5,"key":"%s"}',
        '{"name":"a","size":281474976710657,"key":"%s"}',
        '{"name":"a","size":1,"key":"%sA"}',
        '{"name":"a","size":1,"key":"%s","media_type":"no type"}',
        '{"name":"a","size":1}%.0s',
    ],
)
def test_invalid_manifest(text: str) -> None:
    with pytest.raises(ValidationError):
        BlobManifest.model_validate_json(text % ID)


@pytest.mark.parametrize(
    ("name", "stored"),
    [
        ("9.41\u202fAM.png", "9.41 AM.png"),
        ("cafe\u0301.txt", "caf\u00e9.txt"),
        ("a\u00a0b\u3000c", "a b c"),
        ("\u200e👩\u200d💻.jpg", "👩💻.jpg"),
    ],
)
def test_everyday_name_is_normalized(name: str, stored: str) -> None:
    assert check_blob_name(normalize_blob_name(name)) == stored


@pytest.mark.parametrize("name", [".\u200d.", "\u200b", "a\u202egnp.exe", "a\nb"], ids=ascii)
def test_normalizing_does_not_admit_dangerous_names(name: str) -> None:
    with pytest.raises(InvalidInputError):
        check_blob_name(normalize_blob_name(name))


@pytest.mark.parametrize(
    ("name", "safe"),
    [("C:x", "C_x"), ("nul.txt", "_nul.txt"), ("COM1", "_COM1"), ("a.exe.", "a.exe_"), ("console", "console")],
)
def test_windows_file_name(name: str, safe: str) -> None:
    assert windows_file_name(name) == safe
