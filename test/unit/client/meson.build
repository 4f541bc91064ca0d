# SPDX-License-Identifier: Apache-2.0
test('unit/client/layout', executable('layout_test', 'layout_test.c', dependencies: [dep_client, dep_cmocka]),
	kwargs: unit_test)
foreach name : ['jobs', 'messages', 'slots', 'versions']
	test('unit/client/' + name, executable(name + '_test', name + '_test.c', dependencies: [dep_shm_rig, dep_cmocka]),
		kwargs: unit_test)
endforeach
