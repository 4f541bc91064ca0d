# SPDX-License-Identifier: Apache-2.0
foreach t : ['levels', 'load', 'reload', 'table', 'text']
	test('unit/node/conf/' + t,
		executable('conf_' + t + '_test', t + '_test.c', dependencies: [dep_conf, dep_cmocka]), kwargs: unit_test)
endforeach
