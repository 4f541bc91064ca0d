# SPDX-License-Identifier: Apache-2.0
foreach t : ['channel']
	test('unit/node/queue_proxy/' + t,
		executable('queue_proxy_' + t + '_test', t + '_test.c',
			dependencies: [dep_queue_proxy, dep_cmocka]), kwargs: unit_test)
endforeach
