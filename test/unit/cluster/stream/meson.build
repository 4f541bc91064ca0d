# SPDX-License-Identifier: Apache-2.0
test('unit/cluster/stream/stream',
	executable('stream_test', 'stream_test.c', dependencies: [dep_stream, dep_cmocka]), kwargs: unit_test)
