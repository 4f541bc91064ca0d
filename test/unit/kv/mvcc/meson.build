# SPDX-License-Identifier: Apache-2.0
foreach t : ['txn', 'validate', 'compact', 'image', 'index', 'lease', 'range', 'records', 'scan', 'tree', 'watch']
	test('unit/kv/mvcc/' + t,
		executable('kv_' + t + '_test', 'kv_' + t + '_test.c',
			dependencies: [dep_mvcc, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode', timeout: 120)
endforeach

test('unit/kv/mvcc/model',
	executable('kv_model_test', 'kv_model_test.c', 'kv_model.c', dependencies: [dep_mvcc]),
	suite: 'unit', protocol: 'exitcode', timeout: 240)
