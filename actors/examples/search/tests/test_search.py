"""Checks the actor against onnxruntime and the tokenizer's Python package. `weft test` sets WEFT_URL."""

import json
import os
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

import numpy as np
import onnxruntime
import pytest
from tokenizers import Tokenizer

MODEL = Path(__file__).parent.parent / "model"
TEXTS = [
    "A host runs stateless actors.",
    "Crème brûlée, SMØRREBRØD and Weißwurst",
    "東京は日本の首都です。",
    "Привет, мир! 🙂\tTabs\r\nand line breaks",
    "\ufeffunbelievably-hyphenated supercalifragilistic 3.14159",
    "word " * 254,
]
DOCUMENTS = {
    "bread": "Knead the dough, let it rise, and bake it for forty minutes.",
    "moon": "Apollo 11 landed on the lunar surface in 1969.",
    "tyre": "Loosen the nuts before you lift the car with the jack.",
}


def send(method: str, path: str, body: bytes | None = None) -> tuple[int, Any]:
    try:
        with urlopen(Request(os.environ["WEFT_URL"] + path, body, method=method)) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        return error.code, json.load(error)


def test_embeddings_equal_those_of_onnxruntime() -> None:
    tokenizer = Tokenizer.from_file(MODEL / "tokenizer.json").compile()
    session = onnxruntime.InferenceSession(MODEL / "model.onnx")
    for text in TEXTS:
        ids = np.array([tokenizer.encode(text, padding=None, truncation=None).ids], np.int64)
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        mean = session.run(["last_hidden_state"], inputs)[0][0].mean(axis=0)
        _, answer = send("POST", "/embeddings", text.encode())
        assert answer["tokens"] == ids[0].tolist()
        assert np.abs(answer["embedding"] - mean / np.linalg.norm(mean)).max() < 1e-6


def test_search_finds_documents_that_share_no_word_with_the_query() -> None:
    for name, text in DOCUMENTS.items():
        assert send("PUT", f"/documents/{name}", text.encode()) == (200, {"id": name})
    for query, name in [("baking recipe", "bread"), ("space travel history", "moon"), ("changing a wheel", "tyre")]:
        assert send("GET", f"/search?q={quote(query)}")[1][0]["id"] == name
    assert send("DELETE", "/documents/moon") == (200, {"deleted": True})
    assert [found["id"] for found in send("GET", "/search?q=cooking")[1]] == ["bread", "tyre"]


@pytest.mark.parametrize(
    ("body", "status"),
    [(b"word " * 255, 413), (b" " * 20_000, 413), (b" ", 400), (b"caf\xe9", 400), ("hi".encode("utf-16-le"), 400)],
    ids=["tokens", "bytes", "empty", "latin-1", "utf-16"],
)
def test_text_that_the_model_cannot_read_in_full_is_refused(body: bytes, status: int) -> None:
    assert send("PUT", "/documents/refused", body)[0] == status
