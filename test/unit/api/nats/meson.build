# SPDX-License-Identifier: Apache-2.0
# test/fuzz/nats_fuzz.c runs the listener with a real queue engine, and test/integration/nats tests it in the daemon.
