# SPDX-License-Identifier: Apache-2.0
foreach t : ['access', 'interceptor', 'login', 'policy', 'service', 'token']
	test('unit/api/auth/' + t,
		executable(t + '_test', t + '_test.c', dependencies: [dep_api_fakes, dep_mbedtls, dep_cmocka]), kwargs: unit_test)
endforeach
