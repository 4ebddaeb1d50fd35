"""Reuses the service fixtures as the source of a migration."""

from tests.integration.server.services.conftest import node, room, story

__all__ = ["node", "room", "story"]
