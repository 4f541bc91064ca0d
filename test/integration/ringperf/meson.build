# SPDX-License-Identifier: Apache-2.0
test('unit/ringperf/pace', executable('ringperf_pace_test', 'pace_test.c', '../../../app/ringperf/pace.c',
	include_directories: include_directories('../../../app/ringperf'),
	dependencies: [dep_util, dep_stats, dep_cmocka]), kwargs: unit_test)

# The engine-only CPU cost of a message, for profiling and for the instruction-count regression test.
# With meson's MALLOC_PERTURB_, malloc would spend minutes filling the reserved memory.
foreach mode : ['deliver', 'rr', 'deliver-alone', 'rr-alone']
	test('unit/ringperf/message_cost/' + mode, message_cost, args: [mode, '5000'], kwargs: unit_test,
		env: ['MALLOC_PERTURB_=0'])
endforeach
