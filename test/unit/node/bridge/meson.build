# SPDX-License-Identifier: Apache-2.0
if not dep_libraft.found()
	test('unit/node/bridge', find_program('sh'), args: skip_without_libraft, kwargs: unit_test)
	subdir_done()
endif

test('unit/node/bridge', executable('bridge_test', 'bridge_test.c', dependencies: [dep_bridge, raft_harness, dep_cmocka]),
	kwargs: unit_test)
