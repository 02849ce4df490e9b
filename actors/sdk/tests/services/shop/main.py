"""A FastAPI service with pydantic-settings, SQLAlchemy, psycopg and hashes of passwords."""

import datetime
import ssl  # noqa: F401

import argon2
import bcrypt
import fastapi
import prometheus_client  # noqa: F401  # weft: disposable
import psycopg
import pydantic
import pydantic_settings
import sqlalchemy
from sqlalchemy import orm
from sqlalchemy.dialects.postgresql import ARRAY

from . import with_psycopg2


class Settings(pydantic_settings.BaseSettings):
    model_config = pydantic_settings.SettingsConfigDict(env_file=".env", extra="ignore")
    database_url: str


class Base(orm.DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "items"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    tags: orm.Mapped[list[str]] = orm.mapped_column(ARRAY(sqlalchemy.Text))
    at: orm.Mapped[datetime.datetime] = orm.mapped_column(sqlalchemy.DateTime(timezone=True))


class NewItem(pydantic.BaseModel):
    id: int = pydantic.Field(gt=0)
    tags: list[str]
    at: datetime.datetime


URL = Settings().database_url.replace("postgres:", "postgresql:")
engine = sqlalchemy.create_engine(URL.replace(":", "+psycopg:", 1), isolation_level="REPEATABLE READ")
app = fastapi.FastAPI()


@app.post("/items")
def add(item: NewItem) -> list[object]:
    with orm.Session(engine) as session, session.begin():
        detail = None
        try:
            with session.begin_nested():
                session.add(Item(**item.model_dump()))
        except sqlalchemy.exc.IntegrityError as error:
            detail = error.orig.diag.message_detail

        level = session.scalar(sqlalchemy.text("SHOW transaction_isolation"))
        stored = session.get_one(Item, item.id)
        return [detail, level, stored.tags, stored.at]


@app.post("/psycopg")
async def with_psycopg() -> list[object]:
    with psycopg.connect(URL) as connection:
        connection.execute("SET statement_timeout = 9000")
        values = "SELECT 1.50::numeric, '{\"a\": [1]}'::jsonb, '2024-02-29'::date, %s::int[], %s::bytea"
        row = connection.execute(values, [[1, None], b"\0"]).fetchone()

        try:
            with connection.transaction():
                connection.execute("SELECT 1 / 0")
        except psycopg.errors.DivisionByZero as error:
            return [repr(row), error.sqlstate, connection.execute("SHOW statement_timeout").fetchone()]
    return []


@app.post("/psycopg2/{name}")
def use_psycopg2(name: str) -> list[object]:
    return getattr(with_psycopg2, name)(URL)


@app.post("/other-database")
def other_database() -> str:
    try:
        psycopg.connect(URL, dbname="other").execute("SELECT 1")
    except psycopg.OperationalError:
        return "refused"
    return "connected"


@app.post("/passwords")
def passwords(stored: dict[str, str]) -> list[object]:
    of_bcrypt, hasher = stored["ofBcrypt"].encode(), argon2.PasswordHasher()
    made = [bcrypt.hashpw("é".encode(), of_bcrypt[:29]), hasher.hash("é", salt=bytes(16))]
    checks = [bcrypt.checkpw(password, of_bcrypt) for password in (b"sesame", b"wrong")]
    return [made, checks, hasher.verify(stored["ofArgon2"], "sesame")]
