#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Writes the files of the status page as C arrays, so that the daemon needs no files at run time.

usage: embed.py OUTPUT FILE...

The file app.js becomes the array app_js.
"""
import pathlib
import sys

text = ""
for path in map(pathlib.Path, sys.argv[2:]):
    data = path.read_bytes()
    rows = ",\n".join(",".join(map(str, data[i:i + 32])) for i in range(0, len(data), 32))
    text += f"static const unsigned char {path.name.replace('.', '_')}[] = {{\n{rows}}};\n"
pathlib.Path(sys.argv[1]).write_text(text)
