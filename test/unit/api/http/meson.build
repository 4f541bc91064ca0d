# SPDX-License-Identifier: Apache-2.0
# The HTTP server needs a protocol on top, so test/unit/api/grpc tests the server as a whole.
test('unit/api/http/addr', executable('http_addr_test', 'addr_test.c', dependencies: [dep_http, dep_cmocka]),
	kwargs: unit_test)
test('unit/api/http/space', executable('http_space_test', 'space_test.c', dependencies: [dep_http, dep_cmocka]),
	kwargs: unit_test)
