# SPDX-License-Identifier: Apache-2.0
test('unit/node/raft_adapter', executable('raft_adapter_test', 'raft_adapter_test.c', dependencies: [dep_raft_adapter, raft_harness, dep_cmocka]),
	kwargs: unit_test)
