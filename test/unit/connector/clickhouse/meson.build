# SPDX-License-Identifier: Apache-2.0
if not dep_curl.found()
	subdir_done()
endif
foreach t : ['batch', 'insert', 'row']
	test('unit/connector/clickhouse/' + t,
		executable('clickhouse_' + t + '_test', t + '_test.c', dependencies: [dep_clickhouse, dep_steady_clock, dep_cmocka]),
		kwargs: unit_test)
endforeach
