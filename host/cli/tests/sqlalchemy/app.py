"""An actor whose columns SQLAlchemy stores differently on each database, for tests/it/project/sqlalchemy.rs."""

import datetime
import enum
import uuid

import sqlalchemy
from sqlalchemy import orm

import weft_sdk.sqlalchemy  # noqa: F401
from weft_sdk.http import Request, Response

engine = sqlalchemy.create_engine("sqlite+weft://")


class Size(enum.Enum):
    SMALL = 1
    LARGE = 2


class Base(orm.DeclarativeBase):
    pass


class Parcel(Base):
    __tablename__ = "parcels"
    id: orm.Mapped[uuid.UUID] = orm.mapped_column(primary_key=True)
    size: orm.Mapped[Size]
    transit: orm.Mapped[datetime.timedelta]


def app(request: Request) -> Response:
    """Adds the parcel with the number in the path if the method is POST. Finds it by the value of each column."""
    Base.metadata.create_all(engine)
    number = int(request.path[1:])
    key, transit = uuid.UUID(int=number), datetime.timedelta(days=number, seconds=1.5)
    with orm.Session(engine) as session:
        if request.method == "POST":
            session.add(Parcel(id=key, size=Size.LARGE, transit=transit))
            session.commit()
        wanted = (Parcel.id == key, Parcel.size == Size.LARGE, Parcel.transit == transit)
        found = session.scalars(sqlalchemy.select(Parcel).where(*wanted))
        return Response("; ".join(f"{parcel.id.int} {parcel.size.name} {parcel.transit}" for parcel in found))
