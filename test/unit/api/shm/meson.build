# SPDX-License-Identifier: Apache-2.0
foreach name : ['request', 'rights', 'socket']
	test('unit/api/shm/' + name, executable(name + '_test', name + '_test.c', dependencies: [dep_shm_rig, dep_cmocka]),
		kwargs: unit_test)
endforeach
