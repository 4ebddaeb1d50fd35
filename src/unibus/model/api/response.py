"""The base class of response bodies. A newer node may add members and enum values to any of them."""

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

UnknownValue = Annotated[str, Field(pattern=r"^[a-z0-9._-]{1,64}$")]
"""An enum value of a newer node. It is safe to print. Compare with the good values, so that it never counts as one."""


class Response(BaseModel):
    """An immutable response body. Known members are validated strictly, and unknown ones are ignored."""

    model_config = ConfigDict(extra="ignore", strict=True, frozen=True, defer_build=True)
