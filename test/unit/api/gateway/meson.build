# SPDX-License-Identifier: Apache-2.0
test('unit/api/gateway/json',
	executable('gateway_json_test', 'json_test.c', dependencies: [dep_gateway, dep_cmocka]), kwargs: unit_test)
