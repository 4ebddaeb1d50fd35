from tests.integration.library.conftest import bus, handle, open_as, room

__all__ = ["bus", "handle", "open_as", "room"]
