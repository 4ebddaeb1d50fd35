"""An operator sees what each machine reported last, and which machines are connected now."""

from tests.stories.helpers import create_room, in_background, invite
from tests.support.cli import CliUser
from tests.support.polling import wait_until


def list_connected(admin: CliUser) -> list[str]:
    return [connection["handle"] for connection in admin.run_json("user", "connections")]


def test_operator_sees_the_latest_reports_and_who_is_connected(alice: CliUser) -> None:
    web = invite(alice, "web")
    db = invite(alice, "db")
    create_room(alice, "fleet", "web", "db")
    db.run_ok("send", "fleet", "80 GB free")
    web.run_ok("send", "fleet", "9 GB free")
    web.run_ok("send", "fleet", "7 GB free")

    reports = {row["handle"]: row.get("text") for row in alice.run_json("tail", "fleet", "--latest")}
    assert reports == {"db": "80 GB free", "web": "7 GB free", "alice": None}

    # Only web stays connected. A node needs a moment to notice that a connection has closed.
    with in_background(web, "tail", "fleet", "--since", "start") as tail:
        tail.wait_for_output("7 GB free")
        wait_until(lambda: list_connected(alice) == ["web"], lambda: list_connected(alice))
    wait_until(lambda: list_connected(alice) == [], lambda: list_connected(alice))
