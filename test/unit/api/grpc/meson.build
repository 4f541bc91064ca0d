# SPDX-License-Identifier: Apache-2.0
grpc_clients = static_library('grpc_clients', 'client_fixture.c', 'raw_client.c', dependencies: [dep_grpc, dep_cmocka])
foreach t : ['channel', 'client', 'rules', 'server', 'status']
	test('unit/api/grpc/' + t,
		executable('grpc_' + t + '_test', t + '_test.c', link_with: [grpc_clients, test_certs],
			dependencies: [dep_grpc, dep_steady_clock, dep_cmocka]),
		kwargs: unit_test)
endforeach

test_programs += executable('grpc_echo_server', 'echo_server.c', dependencies: [dep_grpc, dep_test])
