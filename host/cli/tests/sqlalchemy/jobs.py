"""An actor for tests/it/project/sqlalchemy.rs. It stores a job, and the path says how its session ends."""

import contextlib

import sqlalchemy
from sqlalchemy import orm
from wit_world.imports import later

import weft_sdk.sqlalchemy  # noqa: F401
from weft_sdk.http import Request, Response

ENGINES = {"weft": "postgresql+weft://", "psycopg2": "postgresql://"}
STATEMENTS = {"write": "SELECT send('unasked')", "lock": "SELECT * FROM sent FOR UPDATE"}
engines = {name: sqlalchemy.create_engine(url) for name, url in ENGINES.items()}


class Later:
    def run(self, name: str) -> None:
        with engines["weft"].begin() as connection:
            connection.execute(sqlalchemy.text("INSERT INTO sent VALUES (:name)"), {"name": name})


def app(request: Request) -> Response:
    driver, ending = request.path[1:].split("/")
    session = orm.Session(engines[driver])
    session.execute(sqlalchemy.text(STATEMENTS.get(ending, "SELECT count(*) FROM sent")))
    later.run(request.path)

    if ending == "rollback":
        session.rollback()
    if ending == "exception":
        with contextlib.suppress(KeyError), session:
            raise KeyError
    if ending != "open":
        session.close()
    return Response("ok")
