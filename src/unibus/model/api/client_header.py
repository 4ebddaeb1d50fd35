"""The header in which clients state their version and highest level, as an RFC 8941 dictionary."""

from unibus._util.version import __version__
from unibus.model.levels import MAX_LEVEL

CLIENT_HEADER = {"Unibus-Client": f'version="{__version__}", level={MAX_LEVEL}'}
