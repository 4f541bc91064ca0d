# SPDX-License-Identifier: Apache-2.0
foreach t : ['drops', 'hist']
	test('unit/base/stats/' + t,
		executable('stats_' + t + '_test', t + '_test.c', dependencies: [dep_stats, dep_cmocka]), kwargs: unit_test)
endforeach
