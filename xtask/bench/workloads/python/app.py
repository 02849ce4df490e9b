"""The workloads as a Flask actor. The benchmark edits the two constants."""

import os
from typing import Any

import flask

from weft_sdk import sql, sql_batch

GREETING = os.environ["GREETING"]
HAS_ALL_ROUTES = True

WORLD = "SELECT id, randomnumber FROM world WHERE id = $1"
ARTICLES = "SELECT * FROM article WHERE id <= $1"

app = flask.Flask(__name__)


@app.get("/plain")
def plain() -> dict[str, str]:
    return {"message": GREETING}


def order() -> tuple[dict[str, Any], int]:
    given = flask.request.get_json()
    return {"item": given["item"], "total": given["count"] * given["cents"]}, 201


def world(id: int) -> dict[str, Any]:
    return sql.query(WORLD, [id])[0]


def rows(count: int) -> list[dict[str, Any]]:
    return sql.query(ARTICLES, [count])


def queries(first: int) -> list[dict[str, Any]]:
    return [found[0] for found in sql_batch.run(sql_batch.Query(WORLD, [id]) for id in range(first, first + 20))]


if HAS_ALL_ROUTES:
    app.post("/orders")(order)
    app.get("/worlds/<int:id>")(world)
    app.get("/rows/<int:count>")(rows)
    app.get("/queries/<int:first>")(queries)
    app.add_url_rule("/version", "version", lambda: "1")
    app.add_url_rule("/health", "health", lambda: "ok")
    for number in range(12):
        app.add_url_rule(f"/api/r{number}", f"all{number}", lambda: flask.request.method, methods=["GET", "POST"])
        app.add_url_rule(f"/api/r{number}/<id>", f"one{number}", lambda id: id, methods=["GET", "PUT", "DELETE"])
