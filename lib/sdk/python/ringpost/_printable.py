# SPDX-License-Identifier: Apache-2.0
"""Makes a text from another program safe for a terminal or a log."""
import re

# The control characters except the tab and the line feed, Unicode's separators of lines, and its bidirectional controls.
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


def printable(text: str) -> str:
    """Returns the text with each control character as an escape in Python's syntax. Line feeds and tabs stay."""
    return _CONTROL.sub(lambda match: ascii(match[0])[1:-1], text)
