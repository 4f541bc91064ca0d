# SPDX-License-Identifier: Apache-2.0
"""Nodes, clusters, servers, clients and faults for the tests and the benchmarks. test/conftest.py makes fixtures of them."""
import os

# gRPC reads these variables when it is imported. Its fork handler would wait for all open calls.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# meson sets this variable, which makes malloc touch every page of a node's preallocated tables.
os.environ.pop("MALLOC_PERTURB_", None)
