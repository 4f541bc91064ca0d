# SPDX-License-Identifier: Apache-2.0
foreach t : ['status']
	test('unit/api/grpc/' + t,
		executable('grpc_' + t + '_test', t + '_test.c', dependencies: [dep_grpc, dep_cmocka, dep_threads]),
		suite: 'unit', protocol: 'exitcode')
endforeach
test('unit/api/grpc/client',
	executable('grpc_client_test', 'client_test.c', 'client_fixture.c',
		dependencies: [dep_grpc, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode', timeout: 120)

test('unit/api/grpc/channel',
	executable('grpc_channel_test', 'channel_test.c', 'client_fixture.c', '../../base/tls/test_certs.c',
		dependencies: [dep_grpc, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode', timeout: 120)
test('unit/api/grpc/rules',
	executable('grpc_rules_test', 'rules_test.c', 'raw_client.c',
		dependencies: [dep_grpc, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode', timeout: 120)
test('unit/api/grpc/server',
	executable('grpc_server_test', 'server_test.c', 'raw_client.c',
		dependencies: [dep_grpc, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode', timeout: 120)

test_programs += executable('grpc_echo_server', 'echo_server.c', dependencies: [dep_grpc])
