"""Reuses the service fixtures as the source of a migration."""

from tests.integration.server.services.conftest import bus_database, dir_builder, node, room

__all__ = ["bus_database", "dir_builder", "node", "room"]
