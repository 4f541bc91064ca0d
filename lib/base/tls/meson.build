# SPDX-License-Identifier: Apache-2.0
lib_tls = static_library('rp_tls',
	'backlog.c', 'config.c', 'expiry.c', 'mbedtls.c', 'openssl.c', 'session.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_mbedtls, dep_openssl],
)
dep_tls = declare_dependency(link_with: lib_tls, dependencies: [dep_util, dep_mbedtls, dep_openssl])
