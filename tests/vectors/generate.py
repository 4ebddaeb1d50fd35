"""Regenerates the JSON test vectors: `python -m tests.vectors.generate`.

The output is deterministic: secrets are fixed, and the randomized values, sealed keys and seeds, are reused from the
existing files. Delete `devices.json` to seal its seeds again. A changed vector means a protocol change, which breaks
clients in other languages.
"""

import json
from collections.abc import Mapping
from pathlib import Path

from tests.vectors.alerts import alert_vectors
from tests.vectors.blobs import blob_vectors
from tests.vectors.changes import change_vectors
from tests.vectors.devices import device_vectors
from tests.vectors.frames import frame_vectors
from tests.vectors.headers import header_vectors
from tests.vectors.identities import card_vectors, login_vectors, nkey_vectors
from tests.vectors.keys import fresh_sealed, key_vectors, opens
from tests.vectors.levels import level_vectors, upgraded_vectors
from tests.vectors.logs import log_vectors
from tests.vectors.questions import question_vectors
from tests.vectors.sequences import sequence_vectors

HERE = Path(__file__).parent


def vectors() -> Mapping[str, str]:
    """The text of every file, by name."""
    documents = {
        "nkeys.json": nkey_vectors(),
        "identities.json": card_vectors(),
        "nats-logins.json": login_vectors(),
        "records.json": log_vectors(),
        "room-keys.json": key_vectors(_sealed()),
        "frames.json": frame_vectors(),
        "headers.json": header_vectors(),
        "blobs.json": blob_vectors(),
        "changes.json": change_vectors(),
        "devices.json": device_vectors(_sealed_seeds()),
        "levels.json": level_vectors(),
        "upgraded.json": upgraded_vectors(),
        "sequences.json": sequence_vectors(),
        "questions.json": question_vectors(),
        "alerts.json": alert_vectors(),
    }
    return {name: json.dumps(value, indent=1, ensure_ascii=False) + "\n" for name, value in documents.items()}


def _sealed() -> bytes:
    path = HERE / "room-keys.json"
    if path.exists():
        existing = bytes.fromhex(json.loads(path.read_text("utf-8"))["sealed"][0]["sealed_hex"])
        if opens(existing):
            return existing
    return fresh_sealed()


def _sealed_seeds() -> Mapping[str, bytes]:
    path = HERE / "devices.json"
    cases = json.loads(path.read_text("utf-8"))["sealed_seeds"] if path.exists() else []
    return {case["comment"]: bytes.fromhex(case["sealed_hex"]) for case in cases}


def main() -> None:
    """Write the files."""
    for name, text in vectors().items():
        (HERE / name).write_text(text, "utf-8")


if __name__ == "__main__":
    main()
