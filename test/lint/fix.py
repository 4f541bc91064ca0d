# SPDX-License-Identifier: Apache-2.0
"""Repairs the layout of all sources, for `tools/lint --fix`. A file that needs no repair is not written."""
import sys

from harness.common import run
from lint import layout, tree


def apply(rule, paths):
    for path in paths:
        text = path.read_text()
        repaired = rule(text, path)
        if repaired != text:
            path.write_text(repaired)


def run_module(*words, **options):
    return run(sys.executable, "-m", *words, cwd=tree.ROOT, timeout=None, **options)


def fix_c(sources, commented):
    program = layout.clang_format()
    if not program:
        print("clang-format 14 is not installed, so only the comments of the C code are repaired", file=sys.stderr)
    # The indentation of the code decides how much fits into a comment, and a moved comment leaves space for code.
    if program:
        run(program, "-i", *sources, timeout=None)
    texts = {path: path.read_text() for path in sources}
    apply(layout.comments, commented)
    apply(layout.sorted_terms, commented)
    changed = [path for path in sources if path.read_text() != texts[path]]
    if program and changed:
        run(program, "-i", *changed, timeout=None)


def fix_python(paths):
    # autopep8 is slow, so it gets only the files about which flake8 complains.
    faulty = run_module("flake8", "--quiet", f"--config={layout.PYTHON_SETTINGS}", *paths, status=None).stdout.splitlines()
    if faulty:
        run("autoflake", "--in-place", "--remove-all-unused-imports", *faulty, timeout=None)
        run_module("autopep8", "--in-place", "--aggressive", "--aggressive", f"--global-config={layout.PYTHON_SETTINGS}", *faulty)
    run_module("isort", "--quiet", f"--settings-file={layout.PYTHON_SETTINGS}", *paths)


if __name__ == "__main__":
    apply(layout.plain_text, layout.text_files())
    fix_c(layout.c_files(), layout.commented_files())
    fix_python(layout.python_files())
    run(tree.ROOT / "tools/grafana/make.py")
