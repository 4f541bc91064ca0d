# SPDX-License-Identifier: Apache-2.0
"""The subcommands of tools/bench. Each module provides add_arguments(parser) and run(args)."""
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The benchmarks start nodes and servers with the package `harness` of the tests.
sys.path.append(str(ROOT / 'test'))
