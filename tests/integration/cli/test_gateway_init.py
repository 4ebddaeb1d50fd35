"""`unibus gateway init` and the profile that the gateway's commands use."""

import requests

from tests.integration.cli.conftest import UserFactory
from tests.support.cli import CliUser
from tests.support.gateway import run_gateway


def test_tokens_send_as_the_gateways_own_user(ada: CliUser, add_user: UserFactory) -> None:
    admin = add_user("gateway-admin")
    assert "gateway init" in admin.run_error("gateway")
    assert "gateway init" in admin.run_error("gateway", "token", "add", "cron", "--write", "ops")
    assert "only an admin" in admin.run_error("gateway", "init", "--room", "alerts")
    ada.run_ok("user", "role", "gateway-admin", "admin")
    assert "--name" in admin.run_error("gateway", "init", "--room", "alerts", "--name", "ada")
    assert admin.run_json("room", "list") == admin.run_json("profile", "list") == []

    token = admin.run("gateway", "init", "--room", "alerts").out.strip()
    with run_gateway(admin, "--public-url", "https://alerts.example") as url:
        assert requests.post(f"{url}/alerts", "disk full", auth=("", token), timeout=60).ok
    (message,) = admin.run_json("tail", "alerts", "--since", "start", "--no-follow")
    assert (message["handle"], admin.run_json("whoami")[0]["handle"]) == ("gateway", "gateway-admin")

    (again,) = admin.run_json("gateway", "init", "--room", "alerts", "--room", "db.1")
    assert (list(again["rooms"]), again["token"]) == (["alerts", "db.1"], None)
    (phone,) = admin.run_json("gateway", "token", "add", "phone", "--read", "alerts", "--read", "db.1", "--qr")
    assert phone["links"] == {
        "alerts": "ntfy://alerts.example/alerts",
        "db.1": f"ntfy://alerts.example/{again['rooms']['db.1']}?display=db.1",
    }
    assert "▄" in admin.run_ok("gateway", "token", "add", "tablet", "--read", "alerts", "--qr")
    ada.run_ok("user", "role", "gateway-admin", "member")
