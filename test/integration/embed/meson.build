# SPDX-License-Identifier: Apache-2.0
test_programs += executable('embed_test', 'embed_test.c', dependencies: [ringpost_node_dep, dep_threads, dep_test])
