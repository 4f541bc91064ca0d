# SPDX-License-Identifier: Apache-2.0
tls_sources = files('backlog.c', 'config.c', 'expiry.c', 'hmac.c', 'openssl.c', 'session.c')
tls_mbedtls_source = files('mbedtls.c')
lib_tls = static_library('rp_tls',
	tls_sources, control_tls == 'mbedtls' ? tls_mbedtls_source : [],
	c_args: '-DTLS_CONTROL_LIBRARY=rp_tls_' + control_tls,
	include_directories: inc_lib,
	dependencies: [dep_util, dep_openssl, control_tls == 'mbedtls' ? dep_mbedtls : []],
)
dep_tls = declare_dependency(link_with: lib_tls, dependencies: [dep_util, dep_openssl])
