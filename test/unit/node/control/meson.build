# SPDX-License-Identifier: Apache-2.0
foreach t : ['admin_backend', 'component', 'drain', 'health', 'messages', 'proof', 'prove_service', 'reload']
	test('unit/node/control/' + t,
		executable('control_' + t + '_test', t + '_test.c',
			dependencies: [dep_control, dep_modules, dep_cmocka, dep_mempool_ring]),
		kwargs: unit_test)
endforeach
# This test has its own list of modules.
test('unit/node/control/module', executable('control_module_test', 'module_test.c',
	dependencies: [dep_control, dep_cmocka, dep_mempool_ring]), kwargs: unit_test)
