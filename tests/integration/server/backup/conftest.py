"""Reuses the service fixtures as the source of a migration."""

from tests.integration.server.services.conftest import dir_builder, node, room

__all__ = ["dir_builder", "node", "room"]
