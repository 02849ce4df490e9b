"""The common codes of errors, such as `UNIQUE_VIOLATION`."""

import re

from weft_sdk._postgres_errors import BY_NAME

globals().update({re.sub(r"\B(?=[A-Z])", "_", name).upper(): kind.sqlstate for name, kind in BY_NAME.items()})
