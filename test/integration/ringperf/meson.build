# SPDX-License-Identifier: Apache-2.0
foreach name : ['pace', 'workload']
	test('unit/ringperf/' + name, executable('ringperf_@0@_test'.format(name), name + '_test.c',
		'../../../app/ringperf/pace.c', '../../../app/ringperf/workload.c',
		include_directories: include_directories('../../../app/ringperf'),
		dependencies: [dep_util, dep_stats, dep_cmocka, cc.find_library('m')]), kwargs: unit_test)
endforeach
test('unit/ringperf/line_rate', executable('ringperf_line_rate_test', 'line_rate_test.c',
	include_directories: include_directories('../../../app/ringperf'), link_whole: ringperf_libraries,
	dependencies: [ringperf_dependencies, dep_cmocka]), kwargs: unit_test)

# The engine-only CPU cost of a message, for profiling and for the instruction-count regression test.
# With meson's MALLOC_PERTURB_, malloc would spend minutes filling the reserved memory.
foreach mode : ['deliver', 'rr', 'deliver-alone', 'rr-alone']
	test('unit/ringperf/message_cost/' + mode, message_cost, args: [mode, '5000'], kwargs: unit_test,
		env: ['MALLOC_PERTURB_=0'])
endforeach
