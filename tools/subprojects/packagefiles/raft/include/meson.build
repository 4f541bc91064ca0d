# SPDX-License-Identifier: Apache-2.0
# The legacy API stays enabled, as in Debian's package, because it decides the layout of struct raft.
configure_file(input: 'raft.h.in', output: 'raft.h', configuration: {'enable_v0': 'yes'})
