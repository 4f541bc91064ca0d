# SPDX-License-Identifier: Apache-2.0
foreach t : ['advertise', 'plan', 'port_config', 'tcp']
	test('unit/node/startup/' + t,
		executable('embed_' + t + '_test', t + '_test.c',
			dependencies: [dep_startup, dep_cmocka]), kwargs: unit_test)
endforeach
