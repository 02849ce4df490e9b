"""The exception of the SDK."""


class StoreError(Exception):
    """A failure of a store, a broker or another interface of the host."""

    def __init__(self, message: str, code: str = "other", constraint: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        """The kind of failure, such as `constraint`, `busy` or `unavailable`."""
        self.constraint = constraint
        """For the code `constraint`: `unique`, `not-null`, `foreign-key`, `check` or `other`."""
        self.statement: int | None = None
        """For a batch: the index of the statement that failed, unless the batch failed as a whole."""
