# SPDX-License-Identifier: Apache-2.0
durable_world = declare_dependency(
	link_with: static_library('durable_world', 'world.c', dependencies: [queue_cluster, dep_durable]),
	dependencies: [queue_cluster, dep_durable])
test('unit/durable/behaviour',
	executable('durable_behaviour_test', 'behaviour_test.c', dependencies: [durable_world, dep_cmocka]),
	suite: 'unit', timeout: 300)

durable_guarantees = executable('durable_guarantees', 'guarantees.c', dependencies: durable_world)
test('unit/durable/guarantees', durable_guarantees, args: ['0', '40'], suite: 'unit', timeout: 300)
benchmark('unit/durable/guarantees/many', durable_guarantees, args: ['0', '10000'], suite: 'long', timeout: 7200)
