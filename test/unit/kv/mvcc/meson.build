# SPDX-License-Identifier: Apache-2.0
foreach t : ['txn', 'validate', 'compact', 'image', 'index', 'lease', 'range', 'records', 'scan', 'share', 'tree', 'watch']
	test('unit/kv/mvcc/' + t,
		executable('kv_' + t + '_test', 'kv_' + t + '_test.c',
			dependencies: [dep_mvcc, dep_cmocka]), kwargs: unit_test)
endforeach

test('unit/kv/mvcc/model',
	executable('kv_model_test', 'kv_model_test.c', 'kv_model.c', dependencies: [dep_mvcc, dep_test]), kwargs: unit_test)
