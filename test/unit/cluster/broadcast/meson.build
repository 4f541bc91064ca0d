# SPDX-License-Identifier: Apache-2.0
foreach t : ['broadcast', 'sim']
	test('unit/cluster/broadcast/' + t,
		executable('repl_' + t + '_test', t + '_test.c', 'cluster.c',
			dependencies: [dep_broadcast, dep_cmocka]), kwargs: unit_test)
endforeach
foreach t : ['peers', 'wire']
	test('unit/cluster/broadcast/' + t,
		executable('repl_' + t + '_test', t + '_test.c',
			dependencies: [dep_broadcast, dep_proto, dep_cmocka]), kwargs: unit_test)
endforeach
