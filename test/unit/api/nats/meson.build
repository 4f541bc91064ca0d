# SPDX-License-Identifier: Apache-2.0
# test/fuzz/nats_fuzz.c runs the listener with a real queue engine, and test/integration/nats tests it in the daemon.
test('unit/api/nats/route', executable('nats_route_test', 'route_test.c', dependencies: [dep_nats, dep_grpc, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode')
test('unit/api/nats/tls',
	executable('nats_tls_test', 'tls_test.c', '../../base/tls/test_certs.c', dependencies: [dep_nats, dep_tls, dep_grpc, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode')
test('unit/api/nats/old_messages',
	executable('nats_old_messages_test', 'old_messages_test.c', dependencies: [dep_nats, dep_cmocka]), suite: 'unit')
