# SPDX-License-Identifier: Apache-2.0
foreach t : ['services']
	test('unit/api/services/' + t,
		executable(t + '_test', t + '_test.c', dependencies: [dep_api_fakes, dep_cmocka]), kwargs: unit_test)
endforeach
