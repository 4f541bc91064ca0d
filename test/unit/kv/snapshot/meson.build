# SPDX-License-Identifier: Apache-2.0
test('unit/kv/snapshot/bolt',
	executable('bolt_test', 'bolt_test.c', dependencies: [dep_snapshot, dep_cmocka]), kwargs: unit_test)
