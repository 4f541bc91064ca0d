# SPDX-License-Identifier: Apache-2.0
foreach t : ['loop']
	test('unit/base/loop/' + t,
		executable('loop_' + t + '_test', t + '_test.c',
			dependencies: [dep_loop, dep_threads, dep_cmocka]), kwargs: unit_test)
endforeach
