# SPDX-License-Identifier: Apache-2.0
foreach t : ['node_record']
	test('unit/cluster/membership/' + t,
		executable('membership_' + t + '_test', t + '_test.c',
			dependencies: [dep_membership, dep_cmocka]), kwargs: unit_test)
endforeach
