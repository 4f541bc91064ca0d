# SPDX-License-Identifier: Apache-2.0
foreach t : ['handshaker', 'message', 'ring', 'ring_stress']
	test('unit/dataplane/ring/' + t,
		executable(t + '_test', t + '_test.c',
			dependencies: [dep_ring, dep_mempool_ring, dep_cmocka, dep_threads]),
		kwargs: unit_test)
endforeach
