# SPDX-License-Identifier: Apache-2.0
test_certs = static_library('test_certs', 'test_certs.c', dependencies: [dep_tls, dep_test])
foreach t : ['checks', 'limits', 'session']
	test('unit/base/tls/' + t,
		executable('tls_' + t + '_test', t + '_test.c', link_with: test_certs,
			dependencies: [dep_tls, dep_cmocka]), kwargs: unit_test)
endforeach
test('unit/base/tls/backlog', executable('tls_backlog_test', 'backlog_test.c', dependencies: [dep_tls, dep_cmocka]),
	kwargs: unit_test)
