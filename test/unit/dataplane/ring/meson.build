# SPDX-License-Identifier: Apache-2.0
foreach t : ['message', 'ring', 'ring_stress']
	test('unit/dataplane/ring/' + t,
		executable(t + '_test', t + '_test.c',
			dependencies: [dep_ring, cc.find_library('rte_mempool_ring', required: false), dep_cmocka, dep_threads]),
		kwargs: unit_test)
endforeach
