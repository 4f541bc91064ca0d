# SPDX-License-Identifier: Apache-2.0
"""Measures the two operations that limit a node's large messages, and whose speed differs most between processors."""
import ctypes
import ctypes.util
import timeit
from collections.abc import Callable

# Two blocks fit in the second-level cache of any server.
BLOCK_BYTES = 128 << 10
CALLS, REPEATS = 200, 9


def gigabytes_per_s(operation: Callable[[], object]) -> float:
    return BLOCK_BYTES * CALLS / min(timeit.repeat(operation, number=CALLS, repeat=REPEATS)) / 1e9


def describe() -> str:
    source, target = (ctypes.create_string_buffer(b'x' * BLOCK_BYTES) for _ in range(2))
    isal = ctypes.CDLL(ctypes.util.find_library('isal'))
    copy = gigabytes_per_s(lambda: ctypes.memmove(target, source, BLOCK_BYTES))
    crc = gigabytes_per_s(lambda: isal.crc32_iscsi(source, BLOCK_BYTES, 0))
    return f'copies {copy:.0f} GB/s within its cache, and computes CRC32C at {crc:.0f} GB/s'
