# SPDX-License-Identifier: Apache-2.0
test('unit/cluster/storage/storage',
	executable('storage_test', 'storage_test.c', dependencies: [dep_storage, dep_cmocka]), kwargs: unit_test)
