# SPDX-License-Identifier: Apache-2.0
"""The generators of stream_cases.py. Their files are in the current directory."""
import ctypes
import os
import pathlib
from collections.abc import Iterator

import ringpost

app = ringpost.App()


@app.function
def then_hold_the_gil(count: int, is_list: bool) -> Iterator[int]:
    """Yields quick values, and then keeps the GIL until the caller writes to the pipe `gate`."""
    gate, libc, byte = os.open("gate", os.O_RDWR), ctypes.PyDLL(None), ctypes.create_string_buffer(1)
    if is_list:
        yield from list(range(count))
    else:
        for number in range(count):
            yield number
    libc.read(gate, byte, 1)
    os.close(gate)


@app.function
def numbers(count: int, ending: str = "") -> Iterator[int]:
    yield from [*range(count), "text", 0] if ending == "wrong value" else range(count)
    if ending == "exception":
        raise KeyError
    if ending == "crash":
        os._exit(1)


@app.function
def endless(is_list: bool) -> Iterator[int]:
    """Writes the number of its values so far to the file `count`."""
    try:
        for start in range(0, 1 << 60, 1000):
            pathlib.Path("next").write_text(str(start))
            os.replace("next", "count")
            values = range(start, start + 1000)
            yield from values if is_list else (value for value in values)
    finally:
        pathlib.Path("closed").touch()
