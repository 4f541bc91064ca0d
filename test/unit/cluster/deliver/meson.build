# SPDX-License-Identifier: Apache-2.0
test('unit/cluster/deliver/deliver',
	executable('deliver_test', 'deliver_test.c', dependencies: [dep_deliver, dep_cmocka]), kwargs: unit_test)
test('unit/cluster/deliver/fair_queue',
	executable('fair_queue_test', 'fair_queue_test.c', dependencies: [dep_deliver, dep_cmocka]), kwargs: unit_test)
