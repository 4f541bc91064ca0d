# SPDX-License-Identifier: Apache-2.0
if not dep_libraft.found()
	foreach name : ['behaviour', 'guarantees']
		test('unit/durable/' + name, find_program('sh'),
			args: ['-c', 'echo "skipped: the simulator needs libraft 0.22.1, and this build lacks it"; exit 77'],
			suite: 'unit')
	endforeach
	subdir_done()
endif

durable_world = declare_dependency(
	link_with: static_library('durable_world', 'world.c', dependencies: [queue_cluster, raft_harness, dep_durable]),
	dependencies: [queue_cluster, raft_harness, dep_durable])
test('unit/durable/behaviour',
	executable('durable_behaviour_test', 'behaviour_test.c', dependencies: [durable_world, dep_cmocka]),
	suite: 'unit', timeout: 300)

durable_guarantees = executable('durable_guarantees', 'guarantees.c', dependencies: durable_world)
test('unit/durable/guarantees', durable_guarantees, args: ['0', '105'], suite: 'unit', timeout: 300)
test('unit/durable/guarantees/many', durable_guarantees, args: ['0', '2100'], suite: 'long', timeout: 3600)
test('unit/durable/mutations', find_program('mutations.py'), args: durable_guarantees, suite: 'long', timeout: 3600)
