# SPDX-License-Identifier: Apache-2.0
foreach t : ['bundle', 'chain', 'frame', 'handshake', 'link']
	test('unit/cluster/link/' + t,
		executable('link_' + t + '_test', t + '_test.c',
			include_directories: include_directories('../../../../lib/cluster/link'),
			dependencies: [dep_link, dep_cmocka]), kwargs: unit_test)
endforeach
test('unit/cluster/link/tls',
	executable('link_tls_test', 'tls_test.c', link_with: test_certs,
		include_directories: include_directories('../../../../lib/cluster/link'),
		dependencies: [dep_both_tls, dep_link, dep_cmocka]), kwargs: unit_test)
