# SPDX-License-Identifier: Apache-2.0
if not dep_pq.found()
	subdir_done()
endif
foreach t : ['statement']
	test('unit/connector/postgres/' + t,
		executable('postgres_' + t + '_test', t + '_test.c', dependencies: [dep_postgres, dep_cmocka]),
		kwargs: unit_test)
endforeach
