# SPDX-License-Identifier: Apache-2.0
if dep_libraft.found()
	raft_sim = executable('raft_sim_test', 'sim_test.c', 'sim_clients.c', 'sim_world.c', dependencies: [dep_raft])
	test('unit/cluster/raft/sim', raft_sim, args: ['300'], suite: 'unit', timeout: 300)
	test('unit/cluster/raft/sim/full', raft_sim, args: ['10000'], suite: 'long', timeout: 3600)
endif
