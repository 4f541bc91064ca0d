# SPDX-License-Identifier: Apache-2.0
foreach t : ['repl', 'repl_sim']
	test('unit/cluster/broadcast/' + t,
		executable(t + '_test', t + '_test.c', 'cluster.c',
			dependencies: [dep_broadcast, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode', timeout: 120)
endforeach
foreach t : ['repl_peers', 'repl_wire']
	test('unit/cluster/broadcast/' + t,
		executable(t + '_test', t + '_test.c',
			dependencies: [dep_broadcast, dep_proto, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode')
endforeach
