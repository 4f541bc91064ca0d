# SPDX-License-Identifier: Apache-2.0
foreach t : ['clock', 'ring', 'ring_stress']
	test('unit/node/ring/' + t,
		executable(t + '_test', t + '_test.c',
			dependencies: [dep_ring, dep_cmocka, dep_threads]),
		suite: 'unit', protocol: 'exitcode', timeout: 600)
endforeach
