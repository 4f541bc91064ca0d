# SPDX-License-Identifier: Apache-2.0
if not dep_libraft.found()
	test('unit/node/raft_adapter', find_program('sh'), args: skip_without_libraft, kwargs: unit_test)
	subdir_done()
endif

test('unit/node/raft_adapter', executable('raft_adapter_test', 'raft_adapter_test.c', dependencies: [dep_raft_adapter, raft_harness, dep_cmocka]),
	kwargs: unit_test)
