# SPDX-License-Identifier: Apache-2.0
foreach t : ['channel']
	test('unit/node/broker/' + t,
		executable('broker_' + t + '_test', t + '_test.c',
			dependencies: [dep_broker, dep_cmocka]), kwargs: unit_test)
endforeach
