"""Builds each component's command and environment, and Caddy's configuration."""

import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from unibus._machine.server_layout import GATEWAY_NAME, INSTANCE_HEADER, INSTANCE_VARIABLE, NODE_START_TIMEOUT
from unibus.ops.serve import logs
from unibus.ops.serve.settings import Settings
from unibus.ops.systemd import caddy, one_address

RUN_MODULE = (sys.executable, "-P", "-m")
_UNIBUS = (*RUN_MODULE, "unibus")
_NOT_INHERITED = {
    "NOTIFY_SOCKET",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
    "UNIBUS_DOMAIN",
    "UNIBUS_PING_URL",
    "UNIBUS_PROFILE",
    "UNIBUS_PUBLIC_URL",
    "UNIBUS_TRUSTED_PROXY",
}


@dataclass(frozen=True, slots=True)
class Component:
    """One process of a whole server: the node, the gateway, the web interface or Caddy.

    Attributes:
        probe_url: A response from this URL, with any status, shows that the process is neither starting nor frozen.
        condense: Turns a line of the process's standard error into a line for the server's log, or "" to drop it.
        has_watchdog: Whether the process sends watchdog pings (sd_notify(3)). After its start, the pings replace the
            probe, because strangers could starve the probe.
        start_timeout: Seconds to wait for the first response before killing the process.
    """

    name: str
    command: tuple[str, ...]
    environment: Mapping[str, str] = field(repr=False)
    probe_url: str
    condense: Callable[[str], str] = logs.condense_text
    has_watchdog: bool = True
    start_timeout: float = 300.0


def describe_node(settings: Settings) -> Component:
    """Return the node component. The operator can set UNIBUS_HTTP_BIND to keep an earlier address working."""
    layout = settings.layout
    defaults = one_address.node_settings(settings.address.origin, layout.ports)
    environment = defaults | _inherit(settings) | {"UNIBUS_DATA_DIR": str(layout.data_dir)}
    flags = settings.environment.get("UNIBUS_MEMBERSHIPD_FLAGS", "").split()  # as in its systemd unit
    command = (*RUN_MODULE, "unibus.server.daemon", *flags)
    return Component(
        "node", command, environment, f"{layout.node_url}/livez", logs.condense_node, start_timeout=NODE_START_TIMEOUT
    )


def describe_gateway(settings: Settings) -> Component:
    """Return the gateway component. Like the gateway's systemd unit, it adds the options in UNIBUS_GATEWAY_FLAGS."""
    flags = settings.environment.get("UNIBUS_GATEWAY_FLAGS", "").split()
    arguments = one_address.gateway_arguments(settings.address.origin, settings.layout.ports)
    environment = _inherit(settings) | {"UNIBUS_PROFILE": GATEWAY_NAME}
    command = (*_UNIBUS, "gateway", *flags, *arguments)
    return Component("gateway", command, environment, f"{settings.layout.gateway_url}/livez")


def describe_interface(settings: Settings) -> Component:
    """Return the web interface component, with the additional options in UNIBUS_UI_FLAGS."""
    ports = settings.layout.ports
    flags = settings.environment.get("UNIBUS_UI_FLAGS", "").split()
    environment = _inherit(settings)
    if settings.owner:
        environment["UNIBUS_PROFILE"] = settings.owner
    if settings.ping_url:  # not an option, because other users can read a command line
        environment["UNIBUS_PING_URL"] = settings.ping_url
    command = (*_UNIBUS, "ui", "--no-browser", *one_address.interface_arguments(settings.address.origin, ports), *flags)
    return Component("interface", command, environment, f"http://127.0.0.1:{ports.interface}/livez")


def describe_backup(settings: Settings) -> tuple[tuple[str, ...], Mapping[str, str]]:
    """Return the command that takes one backup, and its environment."""
    return (*_UNIBUS, "service", "nightly", "--server"), _inherit(settings)


def describe_caddy(settings: Settings, program: str) -> Component:
    """Return the Caddy component. Caddy's configuration and certificates are in the server's directory."""
    directory = str(settings.layout.serve_dir)
    environment = _inherit(settings) | {"XDG_CONFIG_HOME": directory, "XDG_DATA_HOME": directory}
    command = (program, "run", "--adapter", "caddyfile", "--config", str(settings.layout.caddyfile_path))
    probe_url = f"{settings.address.local_url}/metrics"  # Caddy itself answers this path, with 404
    return Component("caddy", command, environment, probe_url, logs.condense_caddy, has_watchdog=False)


def render_caddyfile(settings: Settings, *, has_ipv6: bool) -> str:
    """Return Caddy's whole configuration.

    The same settings always give the same text, so a restart need not rewrite the file, and works on a full disk.
    """
    address = settings.address
    ports = settings.layout.ports
    scheme = address.origin.partition(":")[0]
    routes = one_address.render_routes(
        scheme, ports, has_node=settings.has_node, trusted_proxies=settings.trusted_proxies
    )
    hosts = [address.host]
    if has_ipv6 and address.host == "127.0.0.1" and scheme == "http":
        hosts.append("::1")  # otherwise another local user could listen there, and answer for localhost
    # The admin endpoint would let any local user reconfigure the proxy.
    text = f"""# Generated by unibus serve, which overwrites changes.
        {{
            admin off
            auto_https disable_redirects
            skip_install_trust
            grace_period 5s
            http_port {ports.http}
            https_port {ports.https}
            {caddy.LIMITS}
        }}
        http://:{address.port} {{
            bind {" ".join(hosts)}
            {routes}
        }}
    """
    if address.domain:
        # The plain HTTP site has no host name, so that a sender who uses another name or an IP address also gets an
        # error.
        text += f"""{address.domain} {{
                {routes}
            }}
            http://:{ports.http} {{
                header {INSTANCE_HEADER} {{env.{INSTANCE_VARIABLE}}}
                {caddy.render_plain_routes(address.origin, has_page=True)}
            }}
        """
    return one_address.format_caddyfile(text)


def _inherit(settings: Settings) -> dict[str, str]:
    """Return the variables that a component inherits. Empty ones are dropped: Compose passes unset variables as ""."""
    inherited = {name: value for name, value in settings.environment.items() if value and name not in _NOT_INHERITED}
    # Uploads and downloads pass through temporary files, and /tmp is often in memory, as it is in the container.
    return {"TMPDIR": str(settings.layout.serve_dir)} | inherited
