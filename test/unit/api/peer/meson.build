# SPDX-License-Identifier: Apache-2.0
foreach t : ['peer']
	test('unit/api/peer/' + t,
		executable(t + '_test', t + '_test.c', dependencies: [dep_api_fakes, dep_cmocka]), kwargs: unit_test)
endforeach
