# SPDX-License-Identifier: Apache-2.0
test('unit/net/ktcp/ktcp',
	executable('ktcp_test', 'ktcp_test.c', dependencies: [dep_ktcp, dep_link, dep_cmocka]), kwargs: unit_test)
