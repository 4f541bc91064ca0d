# SPDX-License-Identifier: Apache-2.0
test_certs = static_library('test_certs', 'test_certs.c', dependencies: [dep_util, dep_openssl, dep_test])
# The tests compare both libraries, whichever the programs use, unless this mbedtls cannot serve TLS.
dep_both_tls = dep_tls
if control_tls != 'mbedtls' and mbedtls_major < 4 and cc.has_header_symbol('mbedtls/version.h', 'MBEDTLS_THREADING_C', dependencies: dep_mbedtls)
	dep_both_tls = declare_dependency(dependencies: [dep_util, dep_openssl],
		link_whole: static_library('both_tls', tls_sources, tls_mbedtls_source,
			c_args: '-DTLS_CONTROL_LIBRARY=rp_tls_mbedtls', dependencies: [dep_util, dep_openssl, dep_mbedtls]))
endif
foreach t : ['checks', 'limits', 'session']
	test('unit/base/tls/' + t,
		executable('tls_' + t + '_test', t + '_test.c', link_with: test_certs,
			dependencies: [dep_both_tls, dep_cmocka]), kwargs: unit_test)
endforeach
test('unit/base/tls/backlog', executable('tls_backlog_test', 'backlog_test.c', dependencies: [dep_tls, dep_cmocka]),
	kwargs: unit_test)
