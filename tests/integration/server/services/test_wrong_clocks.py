"""Records that were accepted while the clock was a year ahead have no lasting effect on invites."""

from pathlib import Path

import pytest

from tests.integration.server.services.harness import TOKEN, open_services
from tests.support.builders import SIGNED_AT, DirectoryBuilder, first_identity, user
from unibus._errors import InviteExpiredError
from unibus.crypto.invites import DecodedToken
from unibus.model.bodies import InviteCreate, UserJoin

YEAR = 365 * 86_400


def invite(builder: DirectoryBuilder, name: str, handle: str | None = None) -> UserJoin:
    """Apply an invite that lasts an hour, and return the body with which `name` redeems it."""
    key, joiner = first_identity(f"invite for {name}").signing, first_identity(name)
    builder.apply(
        builder.sign("ada", InviteCreate(invite=key.public, role="member", expires=builder.at + 3600, handle=handle))
    )
    proof = DecodedToken(builder.bus, key, "").prove(joiner.device)
    return UserJoin(invite=key.public, handle=name, card=joiner.card(), proof=proof)


async def test_only_invites_from_after_the_correction_work(tmp_path: Path) -> None:
    builder = DirectoryBuilder(at=SIGNED_AT + YEAR, single_device=True)
    ahead = invite(builder, "bob")
    async with open_services(tmp_path / "db", now=builder.at) as node:
        await node.membership.create_bus(TOKEN, builder.records[0])
        await node.membership.append_directory(user("ada"), builder.records[1])
    builder.at = SIGNED_AT
    fresh = invite(builder, "cyd")
    async with open_services(tmp_path / "db") as node:
        await node.membership.append_directory(user("ada"), builder.records[2])
        with pytest.raises(InviteExpiredError, match="dated in the future"):
            await node.membership.join(ahead.invite, builder.sign_with(first_identity("bob"), ahead))
        await node.membership.join(fresh.invite, builder.sign_with(first_identity("cyd"), fresh))
        assert node.cache.directory.by_handle("cyd")


def test_an_invite_that_cannot_be_withdrawn_frees_its_handle() -> None:
    builder = DirectoryBuilder(at=SIGNED_AT + YEAR, single_device=True)
    invite(builder, "cyd", handle="cyd")
    builder.at += 7200
    builder.admit("bob", role="admin")
    builder.at = SIGNED_AT
    builder.apply(builder.sign_admit("cyd", by="bob"))
    assert builder.directory.by_handle("cyd")
