"""The wrappers of psycopg for parameters."""
