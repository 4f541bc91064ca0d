# SPDX-License-Identifier: Apache-2.0
queue_cluster = declare_dependency(
	link_with: static_library('queue_cluster', 'cluster.c', dependencies: dep_queue_check),
	include_directories: include_directories('.'), dependencies: dep_queue_check)
foreach t : ['behaviour', 'budget', 'crowd', 'dispatch', 'fate', 'fit', 'health', 'inspect', 'log', 'memory', 'overload', 'peer', 'reader', 'recovery', 'saturation', 'schedule', 'share', 'slots', 'state', 'tenant', 'trial', 'workload']
	test('unit/queue/' + t,
		executable('queue_' + t + '_test', t + '_test.c', dependencies: [queue_cluster, dep_cmocka]),
		kwargs: unit_test)
endforeach

if get_option('b_sanitize') == 'none' and find_program('valgrind', required: false).found() and cc.has_header('valgrind/callgrind.h')
	test_programs += executable('queue_scaling', 'scaling.c', dependencies: [queue_cluster, dep_fast_link])
endif
