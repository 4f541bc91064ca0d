# SPDX-License-Identifier: Apache-2.0
foreach t : ['run', 'work']
	test('unit/api/job/' + t,
		executable(t + '_test', t + '_test.c', dependencies: [dep_api_fakes, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode')
endforeach
