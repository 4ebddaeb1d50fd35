"""Responses of a newer node are read, and what is unknown in them never counts as good."""

import json

import pytest

from unibus._errors import NoQuorumError, http_status
from unibus.client._http.nodes import parse_url
from unibus.client.setup.doctor import _check_http
from unibus.deploy.hosts.health import parse_health
from unibus.deploy.hosts.posture import NodeReport, find_faults
from unibus.errors import InvalidInputError, UnavailableError
from unibus.model.api.damage import DamageReport
from unibus.model.api.health import BriefHealth, Health, PublicHealth
from unibus.model.api.problem import from_embedded_problem, from_error_reply, to_error_reply
from unibus.model.api.progress import ProgressEvent
from unibus.model.api.schemas import AuditEntry, JoinRequest
from unibus.server.http.body import parse_model

NEW = {"future": {"nested": [1.5, None]}}


@pytest.mark.parametrize(("members", "model"), [({}, BriefHealth), ({"node": "n1"}, Health)])
def test_brief_and_full_health_stay_apart(members: dict[str, str], model: type) -> None:
    body = json.dumps({"status": "ok", "time": 1.0, **members, **NEW})
    assert type(PublicHealth.model_validate_json(body).root) is model


def test_unknown_health_values_are_not_good() -> None:
    replica = {"node": "n1", "content": "records", "state": "suspect", **NEW}
    broker = {"up": True, "auth": "audit", "replicas": [replica], **NEW}
    body = {"status": "draining", "node": "n1", "bus_auth": "audit", "acl": True, "tls": True, "broker": broker}
    result = parse_health(200, json.dumps(body).encode())
    assert result.report is not None
    assert (result.ok, [str(replica) for replica in result.damaged]) == (
        False,
        ["the records replica on n1 is suspect"],
    )
    assert _check_http(parse_url("http://n1"), result.report).status == "warn"
    assert find_faults([NodeReport("http://n1", result.report)]) == [
        "n1: bus auth is audit, not enforce: set --bus-auth enforce",
        "n1: draining, no reason given",
    ]


def test_unknown_value_cannot_control_the_terminal() -> None:
    assert parse_health(200, b'{"status": "\\u001b[2J", "node": "n1"}').report is None


def test_unknown_damage_kind_is_damage() -> None:
    report = DamageReport.model_validate_json(json.dumps({"damage": [{"kind": "index", "detail": "", **NEW}], **NEW}))
    assert (report.ok, report.damage[0].kind) == (False, "index")


def test_audit_entry_keeps_unknown_values() -> None:
    known = {"number": 1, "at": 1.0, "actor": "-", "action": "x", "target": None, "origin": ""}
    entry = AuditEntry.model_validate_json(json.dumps({**known, "outcome": "deferred", "details": NEW, **NEW}))
    assert (entry.outcome, entry.details) == ("deferred", NEW)


def test_unknown_progress_line_is_a_keepalive() -> None:
    assert ProgressEvent.model_validate_json(json.dumps(NEW)) == ProgressEvent()


@pytest.mark.parametrize(("sent", "status"), [(403, 403), (499, 400), (503, 503), (200, 500), (None, 500), ("x", 500)])
def test_unknown_code_in_a_reply_or_stream(sent: object, status: int) -> None:
    for error in (
        from_error_reply({"error": {"code": "frozen", "message": "later", "status": sent, **NEW}, **NEW}),
        from_embedded_problem({"type": "urn:unibus:problem:frozen", "detail": "later", "status": sent}),
    ):
        assert error is not None
        assert (error.message, http_status(error), error.extra["problem"]) == ("later", status, "frozen")
        assert isinstance(error, UnavailableError) == (status == 503)


def test_error_reply_has_a_status() -> None:
    assert to_error_reply(NoQuorumError("wait")) == {"error": {"code": "no-quorum", "message": "wait", "status": 503}}


def test_unknown_request_member_suggests_an_upgrade() -> None:
    with pytest.raises(InvalidInputError, match="at 'future': unknown member; this node may be older"):
        parse_model(JoinRequest, json.dumps({"record": "x", **NEW}).encode())
