# SPDX-License-Identifier: Apache-2.0
foreach t : ['codec', 'deliver', 'fallback', 'soak', 'violation']
	test('unit/cluster/stream/' + t,
		executable('deliver_' + t + '_test', t + '_test.c',
			include_directories: include_directories('../../../../lib/cluster/stream'),
			dependencies: [dep_stream, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode', timeout: 120)
endforeach
