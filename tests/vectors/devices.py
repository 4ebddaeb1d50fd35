"""Vectors for device cards, user keys, recovery codes and link tokens."""

from collections.abc import Mapping
from dataclasses import replace

from tests.support.forging import payload_of, sealing_field
from tests.vectors.device_builder import DeviceBus, recovery_code
from tests.vectors.device_logs import log_vectors
from tests.vectors.logs import Json
from unibus._errors import SealedKeyInvalidError
from unibus.crypto import jws
from unibus.crypto.devices import CARD_TYP, link_seeds, read_device_card
from unibus.crypto.encoding import b64u, dump_json
from unibus.crypto.invites import read_token
from unibus.errors import InvalidInputError

OTHER_BUS = b64u(bytes(32))


def device_vectors(sealed: Mapping[str, bytes]) -> Json:
    """Build `devices.json`, reusing the seeds in `sealed`; see `DeviceBus`."""
    bus = DeviceBus(sealed)
    logs = log_vectors(bus)
    token = replace(bus.token("open"), user=bus.user("bob"), handle="bob")
    return {
        "comment": (
            "`directory` and `rooms` have the format of records.json. `user_keys` are the seeds, by generation, that a "
            "device can open in that directory. Validate each of `frames` against the complete logs, as the first "
            "frame that a reader sees. `seed` is always an identity."
        ),
        "cards": [_card_case(bus, name) for name in ("bob", "bob/laptop")],
        "cards_invalid": _invalid_cards(bus),
        "sealed_seeds": list(bus.sealed_cases.values()),
        "sealed_seeds_invalid": _invalid_sealed_seeds(bus),
        "seed_links": _seed_links(bus),
        "recovery_codes": _recovery_codes(bus),
        "recovery_codes_invalid": _invalid_recovery_codes(),
        "link_token": {
            "token": token.text,
            "bus": read_token(token.text).bus,
            "user": read_token(token.text).user,
            "handle": read_token(token.text).handle,
            "seed_hex": read_token(token.text).key.seed.hex(),
            "url": read_token(token.text).url,
            "refused": [
                token.text.replace("unibus-link1.", "unibus1."),
                bus.token("open").text.replace("unibus1.", "unibus-link1."),
                replace(token, handle="").text,
                replace(token, handle="Bob\n").text,
            ],
        },
        "user_keys": _user_keys(bus),
        **logs,
    }


def _card_case(bus: DeviceBus, name: str) -> Json:
    card = read_device_card(bus.card(name))
    return {
        "comment": name,
        "seed": bus.identity(name).seed,
        "bus": card.bus,
        "user": card.user,
        "device": card.device.nkey,
        "card": card.text,
        "digits": card.digits,
    }


def _invalid_cards(bus: DeviceBus) -> list[Json]:
    identity, valid = bus.identity("bob/laptop"), bus.card("bob/laptop")
    public = identity.device_key().public

    def card(typ: str = CARD_TYP, **changes: object) -> str:
        return jws.sign(identity.signing, typ, dump_json(payload_of(valid.encode()) | changes)).decode()

    cards = {
        "the typ of a user's card": card("unibus-card+jws"),
        "another version": card(v=2),
        "an unknown member": card(name="laptop"),
        "no bus": card(bus=None),
        "another suite": card(sealing=sealing_field(public, suite="X25519")),
        "an X25519 key of small order": card(sealing=sealing_field(public[:1184] + bytes(32))),
        "another device's signature": f"{valid.rpartition('.')[0]}.{bus.card('bob').rpartition('.')[2]}",
    }
    return [{"comment": comment, "card": text, "error": InvalidInputError.code} for comment, text in cards.items()]


def _invalid_sealed_seeds(bus: DeviceBus) -> list[Json]:
    valid = dict(bus.sealed_cases["generation 2 for bob/laptop"])
    del valid["user_key_seed_hex"]
    changes: list[Json] = [
        {"comment": "opened by the revoked device", "seed": bus.identity("bob").seed},
        {"comment": "moved to another bus", "bus": OTHER_BUS},
        {"comment": "moved to another user", "user": bus.user("ada")},
        {"comment": "moved to another generation", "generation": 3},
    ]
    return [valid | change | {"error": SealedKeyInvalidError.code} for change in changes]


def _seed_links(bus: DeviceBus) -> list[Json]:
    seed, ref = bus.seed("cyd", 4), bus.ref("cyd", 4)

    def case(comment: str, generations: list[int], **changes: object) -> Json:
        earlier = {generation: bus.seed("cyd", generation) for generation in generations}
        return {
            "comment": comment,
            **ref._asdict(),
            "user_key_seed_hex": seed.hex(),
            "link_hex": link_seeds(seed, ref, earlier).hex(),
            "seeds_hex": {generation: value.hex() for generation, value in earlier.items()},
        } | changes

    return [
        case("one seed", [3]),
        case("two seeds", [1, 3]),
        case("ignored: another generation", [3], generation=5, seeds_hex={}),
        case("ignored: another user", [3], user=bus.user("ada"), seeds_hex={}),
        case("ignored: empty input", [], link_hex=""),
    ]


def _recovery_codes(bus: DeviceBus) -> list[Json]:
    code = recovery_code("cyd/code")
    texts = {
        "as written": code,
        "in lower case, with spaces": code.lower().replace("-", " "),
        "with digits for the letters that look like them": code.translate(str.maketrans("OIB", "018")),
    }
    assert len(set(texts.values())) == len(texts)
    seed = bus.identity("cyd/code").seed
    return [{"comment": comment, "code": text, "bus": bus.id, "seed": seed} for comment, text in texts.items()]


def _invalid_recovery_codes() -> list[Json]:
    code = recovery_code("cyd/code")
    texts = {"two groups swapped": code[6:12] + code[:6] + code[12:], "truncated": code[:-1], "a 9": "9" + code[1:]}
    return [{"comment": comment, "code": text, "error": InvalidInputError.code} for comment, text in texts.items()]


def _user_keys(bus: DeviceBus) -> list[Json]:
    rows = [
        ("a revoked first device", "bob", [1]),
        ("a remaining device", "bob/phone", [1, 2]),
        ("a replaced recovery key", "ada/old-code", [1]),
        ("its successor, through the link", "ada/code", [1, 2]),
        ("a device added after a thief withheld generation 3", "cyd/recovered", [1, 2, 4]),
        ("a device whose sealed seed is garbage", "dan/phone", []),
    ]
    return [
        {
            "comment": comment,
            "seed": bus.identity(name).seed,
            "seeds_hex": {generation: bus.seed(name, generation).hex() for generation in generations},
        }
        for comment, name, generations in rows
    ]
