# SPDX-License-Identifier: Apache-2.0
foreach t : ['endpoint_filter', 'snapshots']
	test('unit/node/admin/' + t,
		executable('admin_' + t + '_test', t + '_test.c',
			dependencies: [dep_admin, dep_cmocka]), kwargs: unit_test)
endforeach
