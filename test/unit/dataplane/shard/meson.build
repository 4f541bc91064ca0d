# SPDX-License-Identifier: Apache-2.0
foreach t : ['exhaustion', 'inbox', 'load', 'outbox', 'peers', 'ports', 'sleep', 'snapshot']
	test('unit/dataplane/shard/' + t,
		executable('shard_' + t + '_test', t + '_test.c',
			dependencies: [dep_shard, dep_tcp_support, dep_mempool_ring, dep_cmocka]),
		kwargs: t == 'exhaustion' ? bulk_test : unit_test)
endforeach
