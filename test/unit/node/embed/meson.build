# SPDX-License-Identifier: Apache-2.0
test('unit/node/embed/tcp',
	executable('node_tcp_test', 'tcp_test.c', dependencies: [dep_embed, dep_conf, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode')
test('unit/node/embed/plan',
	executable('node_plan_test', 'plan_test.c', dependencies: [dep_embed, dep_conf, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode', timeout: 120)
