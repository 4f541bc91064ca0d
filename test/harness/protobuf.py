# SPDX-License-Identifier: Apache-2.0
"""Encodes and decodes protobuf by field number, for messages that have no stubs or that are invalid on purpose."""
from harness.common import as_bytes


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def field(number, value):
    """Encodes one field, whose value is a number, a string or bytes."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(as_bytes(value))) + as_bytes(value)


def fields(data):
    """Returns {field number: last value}."""
    found, at = {}, 0

    def number():
        nonlocal at
        at += 1
        return data[at - 1] if data[at - 1] < 128 else data[at - 1] & 127 | number() << 7

    while at < len(data):
        tag = number()
        if tag & 7 == 0:
            found[tag >> 3] = number()
        else:
            size = {1: 8, 5: 4}.get(tag & 7) or number()
            found[tag >> 3], at = data[at:at + size], at + size
    return found
