# SPDX-License-Identifier: Apache-2.0
foreach t : ['metrics', 'pcapng']
	test('unit/node/metrics/' + t,
		executable('telem_' + t + '_test', t + '_test.c', dependencies: [dep_metrics, dep_cmocka]),
		kwargs: unit_test)
endforeach
