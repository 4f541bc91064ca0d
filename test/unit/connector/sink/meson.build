# SPDX-License-Identifier: Apache-2.0
foreach t : ['backoff']
	test('unit/connector/sink/' + t,
		executable('sink_' + t + '_test', t + '_test.c', dependencies: [dep_sink, dep_cmocka]), kwargs: unit_test)
endforeach
