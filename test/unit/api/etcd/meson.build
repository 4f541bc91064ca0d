# SPDX-License-Identifier: Apache-2.0
foreach t : ['consumer', 'job_json', 'kv', 'lease', 'lock', 'maintenance', 'node', 'queue', 'txn', 'watch']
	test('unit/api/etcd/' + t,
		executable(t + '_test', t + '_test.c', dependencies: [dep_api_fakes, dep_mbedtls, dep_cmocka]), kwargs: unit_test)
endforeach
