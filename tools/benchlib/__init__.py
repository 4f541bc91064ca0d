# SPDX-License-Identifier: Apache-2.0
"""The commands of tools/bench.

A benchmark is a module with these names:

  SECONDS                the default of args.seconds
  TABLES                 a list of tables.Table, which has all text of the benchmark's report
  measure(args, found)   makes the runs that found.rounds() yields, and passes the figures of each to found.add()
  RUNS                   optional: the least number of rounds, which is all that a row without a ratio gets
  PARTS                  optional: the names from which --only selects args.parts
  add_arguments(parser)  optional: adds further options

Each other command is a module with add_arguments(parser) and run(args).
"""
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The benchmarks start nodes and servers with the package `harness` of the tests.
sys.path.append(str(ROOT / 'test'))
