# SPDX-License-Identifier: Apache-2.0
test('unit/client/layout', executable('layout_test', 'layout_test.c', dependencies: [dep_client, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode')
