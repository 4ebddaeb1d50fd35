"""Every error class, including those that a server cannot send."""

from unibus import _errors, errors

ALL_ERRORS = [
    value
    for module in (errors, _errors)
    for value in vars(module).values()
    if isinstance(value, type) and issubclass(value, errors.UnibusError) and value.__module__ == module.__name__
]
ALL_BY_CODE = {error.code: error for error in ALL_ERRORS if "code" in vars(error)}
