# SPDX-License-Identifier: Apache-2.0
test('unit/base/tls/session',
	executable('tls_session_test', 'session_test.c', 'test_certs.c',
		dependencies: [dep_tls, dep_cmocka]),
	suite: 'unit', protocol: 'exitcode', timeout: 60)
