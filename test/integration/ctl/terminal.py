# SPDX-License-Identifier: Apache-2.0
"""Pseudo-terminals for the tests of ringpostctl."""
import fcntl
import pty
import struct
import termios


def open_terminal(rows, columns):
    """Returns the descriptors of the test's side and of the program's side."""
    ours, its = pty.openpty()
    fcntl.ioctl(its, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
    return ours, its
