"""Fetches the result of the self-test from the server on this machine, for `unibus doctor`."""

from yarl import URL

from unibus._errors import StartupError
from unibus._machine.server_layout import ServerLayout
from unibus.apps import outbound
from unibus.apps._public_address import TIMEOUT
from unibus.apps._sources.diagnosis import Finding
from unibus.apps.pager.self_test.certificate import find_renewal_problem
from unibus.errors import UnavailableError


async def diagnose_server() -> list[Finding]:
    """Return a status and its detail for each result, or nothing unless `unibus serve` runs here."""
    try:
        proxy = ServerLayout.load().find_proxy()
    except StartupError:  # without a home directory, there is no server
        return []
    if proxy is None:
        return []
    try:
        async with outbound.request("GET", URL(proxy) / "healthz", timeout=TIMEOUT) as response:
            report = await response.json()
    except UnavailableError as error:
        return [("fail", f"Caddy does not respond ({error.message}): see the log of unibus serve")]
    if "parts" not in report:  # Caddy has responded in place of the interface
        return [("fail", "the web interface is down, so nobody is notified: see the log of unibus serve")]
    return _describe_result(report["self_test"])


def _describe_result(result: dict[str, str | None]) -> list[Finding]:
    findings: list[Finding] = []
    if result["detail"]:
        findings.append(("fail", result["detail"]))
    elif result["address"] == "fails":
        findings.append(("warn", "the last request to the public address failed: run this again in a few minutes"))
    else:
        findings.append(("ok", "the self-test has found no lasting failure in the delivery of alerts"))
    if result["address"] == "never-answered":
        findings.append(("skip", "the public address cannot be checked from here: let an outside monitor request it"))
    if problem := find_renewal_problem():
        findings.append(("warn", "; ".join(problem)))
    return findings
