# SPDX-License-Identifier: Apache-2.0
"""States the types that mypy and pyright must see. Each ignored error is one that both checkers must find."""
# pyright: reportUnnecessaryTypeIgnoreComment=true
from collections.abc import AsyncIterator, Iterator, Sequence

import ringpost
from typing_extensions import assert_type

app = ringpost.App()


@app.function
def blocking(text: str, pages: int = 10) -> list[int]:
    return [len(text), pages]


@app.function(queue="gpu", time_limit=5)
async def awaited(text: str) -> float:
    return len(text)


@app.function
def words(text: str) -> Iterator[str]:
    yield text


@app.function(name="other")
async def awaited_words(text: str) -> AsyncIterator[bytes]:
    yield text.encode()


@app.batch(size=16, idempotent=True)
def lengths(texts: list[str]) -> list[int]:
    return [len(text) for text in texts]


@app.batch(size=16, idempotent=True)
async def awaited_lengths(texts: list[str]) -> list[int]:
    return [len(text) for text in texts]


@app.batch(size=16, idempotent=True)
def checked_lengths(texts: list[str]) -> list[int | ringpost.Fail]:
    return [len(text) or ringpost.Fail("EMPTY") for text in texts]


@app.batch(size=16, idempotent=True)
async def optional_words(texts: list[str]) -> list[str | None | Exception | ringpost.Retry]:
    return [text or None for text in texts]


async def right_calls() -> None:
    assert_type(blocking("a"), list[int])
    assert_type(blocking.call("a", pages=1), list[int])
    assert_type(await blocking.acall("a"), list[int])
    assert_type(blocking.options(id="1").submit("a"), ringpost.FunctionTask[list[int]])
    assert_type(await blocking.task("1").aresult(), list[int])
    assert_type(await awaited("a"), float)
    assert_type(awaited.call("a"), float)
    assert_type((await awaited.asubmit("a")).result(), float)
    assert_type(next(words("a")), str)
    assert_type(next(words.options(timeout=1).stream("a")), str)
    assert_type(await anext(awaited_words.astream("a")), bytes)
    assert_type(lengths(["a"]), Sequence[int])
    assert_type(lengths.call("a"), int)
    assert_type(awaited_lengths.submit("a").result(), int)
    assert_type(checked_lengths(["a"]), Sequence[int | ringpost.Fail])
    assert_type(checked_lengths.call("a"), int)
    assert_type(await optional_words.acall("a"), str | None)


def wrong_calls() -> None:
    blocking.submit(1)  # type: ignore
    blocking.options(priority=1).call("a", page=1)  # type: ignore
    blocking.options(colour="red")  # type: ignore
    blocking.stream("a")  # type: ignore
    words.submit("a")  # type: ignore
    lengths.call(["a"])  # type: ignore
