# SPDX-License-Identifier: Apache-2.0
foreach t : ['job', 'request']
	test('unit/node/broker/' + t,
		executable('broker_' + t + '_test', t + '_test.c',
			dependencies: [dep_broker, dep_shard, cc.find_library('rte_mempool_ring', required: false), dep_cmocka]),
		suite: 'unit', protocol: 'exitcode')
endforeach
