"""Identity fingerprints."""

import json

import pytest

from tests.support.paths import ROOT
from unibus.crypto.fingerprint import fingerprint
from unibus.crypto.identity import IdentityKeys

VECTORS = json.loads((ROOT / "tests" / "vectors" / "fingerprints.json").read_text("utf-8"))["fingerprints"]


@pytest.mark.parametrize("case", VECTORS, ids=[case["comment"] for case in VECTORS])
def test_vectors(case: dict[str, str]) -> None:
    identity = IdentityKeys.from_seed(case["seed"])
    assert " ".join(fingerprint(identity.device.nkey, identity.sealing.public)) == case["fingerprint"]


def test_every_group_has_five_digits() -> None:
    groups = [group for number in range(50) for group in fingerprint("U", bytes([number]))]
    assert all(len(group) == 5 and group.isascii() and group.isdigit() for group in groups)
    assert any(group.startswith("0") for group in groups)  # leading zeros are kept
    assert len(groups) == 600


def test_depends_on_both_keys() -> None:
    first, second = (IdentityKeys.from_secret(bytes([number]) * 32) for number in (1, 2))
    key = first.sealing.public
    altered = bytes([key[0] ^ 1]) + key[1:]
    fingerprints = {
        fingerprint(first.device.nkey, key),
        fingerprint(first.device.nkey, second.sealing.public),
        fingerprint(second.device.nkey, key),
        fingerprint(first.device.nkey, altered),
        fingerprint(first.device.nkey + chr(key[0] & 0x7F), key[1:]),
    }
    assert len(fingerprints) == 5
