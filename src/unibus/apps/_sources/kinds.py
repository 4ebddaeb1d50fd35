"""The kinds of sources, and the exact settings that each one needs."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from string import Template
from typing import Literal

from unibus.apps._sources.tokens import PING_PATH, Token
from unibus.errors import InvalidInputError

_NTFY_TOPIC = re.compile(r"[-_A-Za-z0-9]{1,64}")


@dataclass(frozen=True, slots=True)
class SourceKind:
    """A program, or a way to send.

    Attributes:
        hint: Where the settings go.
        settings: Templates by label. `list_settings` names their variables.
        use: Whether it publishes with its token, reads with it, or only requests its ping URL.
        urgency: Says how its alerts become urgent.
    """

    title: str
    hint: str
    settings: Mapping[str, str]
    use: Literal["write", "read", "ping"] = "write"
    urgency: str = "To make an alert urgent, have the program send it with priority 5, also called max or urgent."


_ALERTMANAGER = """\
receivers:
  - name: unibus
    webhook_configs:
      - url: $url/$topic/alertmanager
        http_config:
          authorization:
            credentials: $token"""
_WATCHDOG = """\
route:
  routes:
    - matchers: [alertname=Watchdog]
      receiver: unibus-ping
      group_interval: 1m
      repeat_interval: 1m
receivers:
  - name: unibus-ping
    webhook_configs:
      - url: $ping_url"""
_GATUS = """\
alerting:
  ntfy:
    url: $url
    topic: $topic
    token: $token
    priority: 5
    default-alert:
      send-on-resolved: true"""
_NETDATA = 'SEND_NTFY="YES"\nDEFAULT_RECIPIENT_NTFY="$url/$topic"\nNTFY_ACCESS_TOKEN="$token"'
_NTFY = {"Server URL": "$url", "Topic": "$topic", "Access token": "$token"}
_URGENT_BY_CHECK = "A missed or failed run opens an urgent alert."
_URGENT_BY_LABEL = "To make an alert urgent, give its rule the label severity with the value critical."
_URGENT_BY_URL = "To make every message urgent, add &priority=5 to the URL."
_URGENT_BY_SETTING = "The priority in these settings makes each alert urgent."

KINDS = {
    "curl": SourceKind(
        "curl or a script",
        "Run this to send a message.",
        {"Command": 'echo "Authorization: Bearer $token" | curl -fsS -H @- -d "disk full" $url/$topic'},
        urgency='To make an alert urgent, add -H "Priority: urgent".',
    ),
    "cron": SourceKind(
        "Cron job",
        "Run this right after the job. It reports the job's exit status.",
        {"Command": "curl -fsS --retry 8 --retry-connrefused -o /dev/null $ping_url/$$?"},
        use="ping",
        urgency=_URGENT_BY_CHECK,
    ),
    "runitor": SourceKind(
        "runitor",
        "Put this before the job's command. A failure arrives with the end of its output.",
        {"Command": "HC_API_URL=$url$ping_path CHECK_UUID=$ping_secret runitor --"},
        use="ping",
        urgency=_URGENT_BY_CHECK,
    ),
    "alertmanager": SourceKind(
        "Alertmanager",
        "Add this receiver, and name it in a route.",
        {"alertmanager.yml": _ALERTMANAGER},
        urgency=_URGENT_BY_LABEL,
    ),
    "watchdog": SourceKind(
        "Alertmanager's Watchdog",
        "Add this for a rule named Watchdog that always fires. It pings about every two minutes.",
        {"alertmanager.yml": _WATCHDOG},
        use="ping",
        urgency="If the pings stop, an urgent alert opens.",
    ),
    "apprise": SourceKind(
        "Apprise",
        "The type failure opens an alert, and success with the same title resolves it.",
        {"URL": "ntfy$s://$token@$host/$topic?priority=max"},
        urgency=_URGENT_BY_SETTING,
    ),
    "beszel": SourceKind(
        "Beszel", "Add this under Settings, Notifications.", {"URL": "ntfy://:$token@$host/$topic?scheme=http$s"}
    ),
    "gatus": SourceKind(
        "Gatus",
        "Add this, and give each endpoint an alert of type ntfy.",
        {"config.yaml": _GATUS},
        urgency=_URGENT_BY_SETTING,
    ),
    "github": SourceKind(
        "GitHub",
        "Add a webhook to the repository.",
        {"Payload URL": "$url/$topic?template=github&token=$token"},
        urgency=_URGENT_BY_URL,
    ),
    "grafana": SourceKind(
        "Grafana",
        "Add a contact point of type Webhook.",
        {"URL": "$url/$topic/grafana", "Credentials of the Authorization header": "$token"},
        urgency=_URGENT_BY_LABEL,
    ),
    "healthchecks": SourceKind("Healthchecks", "Add the ntfy integration, for both down and up events.", _NTFY),
    "home-assistant": SourceKind(
        "Home Assistant",
        "Add the ntfy integration, and then the topic.",
        {"Service URL": "$url", "Username": "$name", "Password": "$token", "Topic": "$topic"},
    ),
    "netdata": SourceKind("Netdata", "Add these lines.", {"health_alarm_notify.conf": _NETDATA}),
    "gotify": SourceKind(
        "Proxmox, or another Gotify client",
        "Add a target of type Gotify.",
        {"Server URL": "$url", "Token": "$token"},
        urgency="To make an alert urgent, have the program send it with priority 10.",
    ),
    "sonarr": SourceKind(
        "Sonarr or Radarr", "Under Connect, add ntfy.sh with On Health Issue and On Health Restored.", _NTFY
    ),
    "uptime-kuma": SourceKind(
        "Uptime Kuma",
        "Set up a notification of type Webhook, with the body application/json.",
        {
            "Post URL": "$url/$topic?template=uptime-kuma",
            "Additional Headers": '{"Authorization": "Bearer $token"}',
        },
        urgency="A monitor that goes down opens an urgent alert.",
    ),
    "ntfy": SourceKind("Another ntfy client", "Choose ntfy in the program's settings.", _NTFY),
    "slack": SourceKind(
        "Slack-compatible webhook",
        "Choose Slack in the program's settings.",
        {"Webhook URL": "$url/$topic/slack?token=$token"},
        urgency=_URGENT_BY_URL,
    ),
    "ntfy-app": SourceKind(
        "The ntfy app, to read the room",
        "Add a user for this server, and subscribe to the topic.",
        {"Server URL": "$url", "Username": "$name", "Password": "$token", "Topic": "$topic"},
        use="read",
        urgency="",
    ),
}


def find_kind(name: str) -> SourceKind:
    """Look up a kind that a user has named."""
    if name not in KINDS:
        raise InvalidInputError(f"unknown kind {name!r:.40}: use {', '.join(sorted(KINDS))}")
    return KINDS[name]


def kind_of(token: Token) -> SourceKind:
    """Return a token's kind. One without a known kind gets the most general one for its access."""
    return KINDS.get(token.kind or "") or KINDS["curl" if token.write else "ntfy-app"]


def choose_topic(room: str, room_id: str) -> str:
    """Return a room's name if every client can put it in a URL, and otherwise its id."""
    return room if _NTFY_TOPIC.fullmatch(room) and room != "v1" else room_id


def list_settings(kind: SourceKind, token: Token, url: str, secret: str, ping_url: str | None) -> dict[str, str]:
    """Return the values to enter, by label. `url` is the gateway's. A kind that pings needs `ping_url`."""
    rooms = token.read if kind.use == "read" else token.write
    room, room_id = next(iter(rooms.items()))
    ping_url = ping_url or ""
    values = {
        "url": url,
        "host": url.partition("://")[2],
        "s": "s" if url.startswith("https") else "",
        "topic": choose_topic(room, room_id),
        "name": token.name,
        "token": secret,
        "ping_url": ping_url,
        "ping_path": PING_PATH,
        "ping_secret": ping_url.rpartition("/")[2],
    }
    return {label: Template(text).substitute(values) for label, text in kind.settings.items()}
