# SPDX-License-Identifier: Apache-2.0
test('unit/cluster/deliver/stream',
	executable('stream_test', 'stream_test.c', dependencies: [dep_deliver, dep_cmocka]), kwargs: unit_test)
