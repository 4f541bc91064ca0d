# SPDX-License-Identifier: Apache-2.0
test('modules/sinks/backoff',
	executable('sinks_backoff_test', 'backoff_test.c', dependencies: [dep_sink, dep_cmocka]), kwargs: unit_test)
test('modules/sinks/host', executable('sinks_host_test', 'host_test.c',
	dependencies: [dep_modules, dep_cmocka, dep_mempool_ring]), kwargs: unit_test)
if dep_curl.found()
	foreach t : ['clickhouse_batch', 'clickhouse_insert', 'clickhouse_range', 'clickhouse_row']
		test('modules/sinks/' + t,
			executable(t + '_test', t + '_test.c', dependencies: [dep_clickhouse, dep_steady_clock, dep_cmocka]),
			kwargs: unit_test)
	endforeach
endif
if dep_pq.found()
	test('modules/sinks/postgres_statement',
		executable('postgres_statement_test', 'postgres_statement_test.c', dependencies: [dep_postgres, dep_cmocka]),
		kwargs: unit_test)
endif
