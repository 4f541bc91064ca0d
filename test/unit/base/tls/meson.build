# SPDX-License-Identifier: Apache-2.0
test_certs = static_library('test_certs', 'test_certs.c', dependencies: [dep_util, dep_openssl, dep_test])
foreach t : ['checks', 'limits', 'session']
	test('unit/base/tls/' + t,
		executable('tls_' + t + '_test', t + '_test.c', link_with: test_certs,
			dependencies: [dep_tls, dep_cmocka]), kwargs: unit_test)
endforeach
# The library as -Dcontrol_tls=openssl builds it.
test('unit/base/tls/openssl_only',
	executable('tls_openssl_only_test', 'session_test.c', tls_sources, c_args: '-DTLS_CONTROL_LIBRARY=rp_tls_openssl',
		link_with: test_certs, dependencies: [dep_util, dep_openssl, dep_cmocka]), kwargs: unit_test)
test('unit/base/tls/backlog', executable('tls_backlog_test', 'backlog_test.c', dependencies: [dep_tls, dep_cmocka]),
	kwargs: unit_test)
