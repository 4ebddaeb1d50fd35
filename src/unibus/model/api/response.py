"""The base class of response bodies. A newer node may add members and enum values to any of them."""

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

UnknownValue = Annotated[str, Field(pattern=r"^[a-z0-9._-]{1,64}$")]
"""An enum value that only a newer node knows. The pattern makes the value safe to print.

Test for the healthy values, as in `status == "ok"`, so that an unknown value never counts as healthy.
"""


class Response(BaseModel):
    """An immutable response body. Known members are validated strictly, and unknown ones are ignored."""

    model_config = ConfigDict(extra="ignore", strict=True, frozen=True, defer_build=True)
