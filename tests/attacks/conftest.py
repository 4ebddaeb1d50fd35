from tests.integration.bus.conftest import data_dir, endpoint, node, room_name, server, shared_bus

__all__ = ["data_dir", "endpoint", "node", "room_name", "server", "shared_bus"]
