# SPDX-License-Identifier: Apache-2.0
foreach t : ['proof']
	test('unit/node/control/' + t,
		executable('control_' + t + '_test', t + '_test.c', dependencies: [dep_control, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode')
endforeach
