"""The page's private API. `server.py` authenticates every request before it gets here."""

from unibus.apps.ui.routes import (
    admin,
    audit,
    devices,
    files,
    jobs,
    messages,
    notifications,
    phones,
    rooms,
    server,
    sources,
    state,
    status,
    unsent,
)

routes = [
    *state.routes,
    *rooms.routes,
    *messages.routes,
    *unsent.routes,
    *jobs.routes,
    *notifications.routes,
    *files.routes,
    *devices.routes,
    *phones.routes,
    *admin.routes,
    *audit.routes,
    *status.routes,
    *sources.routes,
    *server.routes,
]
