"""The JSON that the page receives. Fields are listed explicitly, so no key can leak. Times are Unix seconds."""

from pydantic import BaseModel


class View(BaseModel, extra="forbid"):
    """A response, or a part of one."""
