"""The format and the bounds of the web interface's drafts and unsent messages."""

import base64
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.ui import account_of
from unibus import Profile
from unibus._machine.profile_files import ProfileFile
from unibus.apps.ui.session.outbox import OutboxEntry
from unibus.apps.ui.session.unsent import UnsentStore
from unibus.errors import KeyStoreError

# ada's file "message-a" in version 1. Every later release must read it.
VERSION_1 = base64.b64decode(
    "dW5pYnVzLXVuc2VudDEu0+pdsvYhmidK+lKm6To/NG6Ge1b59UJ+6rx6/1CpleXnx/5OZj5LnW5E"
    "n/THv975hOUj+eoQ44XWi5uG3Gs15G1RJnR1UKQdfLrcPPgUKT76OeR+1pXf0oag/tZdzwGN"
)


@pytest.fixture
def profile(tmp_path: Path) -> Profile:
    return account_of("ada", "http://127.0.0.1:1", tmp_path).profile


def create_files(profile: Profile, files: dict[str, bytes]) -> Path:
    directory = ProfileFile.UI_UNSENT.beside(profile.state_path)
    directory.mkdir()
    for name, content in files.items():
        (directory / name).write_bytes(content)
    return directory


def test_version_1_is_read_and_leftovers_are_deleted(profile: Profile) -> None:
    leftovers = {"message-renamed": VERSION_1, "message-empty": b"", "draft-gone.file": b"", ".new-message-a": b""}
    directory = create_files(profile, {"message-a": VERSION_1, **leftovers})
    with closing(UnsentStore(profile)) as store:
        (content,) = store.read_documents("message-").values()
    assert OutboxEntry.model_validate_json(content).text == "hi"
    assert [path.name for path in directory.iterdir()] == ["message-a"]


def test_a_newer_store_is_refused_and_untouched(profile: Profile) -> None:
    directory = create_files(profile, {"message-a": b"unibus-unsent2.", "other.file": b""})
    with closing(UnsentStore(profile)) as store, pytest.raises(KeyStoreError, match="upgrade unibus"):
        store.write("draft-a", b"")
    assert sorted(path.name for path in directory.iterdir()) == ["message-a", "other.file"]


@pytest.mark.parametrize(("limit", "value"), [("MAX_FILES", 1), ("MAX_TOTAL_BYTES", 150)])
def test_a_full_store_takes_only_replacements(
    profile: Profile, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(f"unibus.apps.ui.session.unsent.{limit}", value)
    with closing(UnsentStore(profile)) as store:
        store.write("draft-a", bytes(100))
        with pytest.raises(KeyStoreError, match="too many drafts"):
            store.write("draft-b", bytes(100))
        store.write("draft-a", b"x" * 100)
        assert store.read_documents("draft-") == {"a": b"x" * 100}
