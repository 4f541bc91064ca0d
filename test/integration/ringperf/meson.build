# SPDX-License-Identifier: Apache-2.0
test('unit/ringperf/pace', executable('ringperf_pace_test', 'pace_test.c', '../../../app/ringperf/pace.c',
	include_directories: include_directories('../../../app/ringperf'),
	dependencies: [dep_util, dep_stats, dep_cmocka]), suite: 'unit')
foreach part : ['latency', 'command_line', 'modes', 'all_modes', 'shell', 'udp', 'testpmd', 'etcd', 'queues', 'jobs', 'nats']
	test('integration/ringperf/' + part, find_program('tool.py'),
		args: [ringperf, meson.project_source_root(), meson.project_build_root() / 'app', part],
		depends: [ringpostd, ringpostctl], suite: part == 'all_modes' ? ['integration', 'long'] : 'integration', timeout: 240,
		env: ['MALLOC_PERTURB_=0'])
endforeach
# These tests check that the benchmarks work. They do not judge the results.
foreach name, only : {'keys': 'put,range,watch', 'engine': 'rates,memory,transfer',
	'clients': 'shm,nats-ringperf,redelivery,jetstream-ringperf',
	'durable': 'few-subjects,unique-keys,memory-queue,replicated-queue,interleaved,idle-backlog'}
	test('integration/bench/' + name, find_program('../../../tools/bench'),
		args: [name, '--smoke', '--only', only, '--build', meson.project_build_root()],
		depends: [ringpostd, ringpostctl, ringperf], suite: ['integration', 'long'], is_parallel: false, timeout: 600,
		env: ['MALLOC_PERTURB_=0'])
endforeach

# The engine-only CPU cost of a message, for profiling and for the instruction-count regression test.
# With meson's MALLOC_PERTURB_, malloc would spend minutes filling the reserved memory.
foreach mode : ['deliver', 'rr', 'deliver-alone', 'rr-alone']
	test('unit/ringperf/message_cost/' + mode, message_cost, args: [mode, '5000'], suite: 'unit', timeout: 60,
		env: ['MALLOC_PERTURB_=0'])
endforeach
if get_option('optimization') == '3' and get_option('b_sanitize') == 'none' and valgrind.found()
	test('unit/ringperf/instructions', find_program('../perf/instructions.py'),
		args: [message_cost, cc.get_id() + ' ' + cc.version(), '--of', 'messages'], suite: 'unit', timeout: 300,
		is_parallel: false, env: ['MALLOC_PERTURB_=0'])
	test('integration/bench/jobs', find_program('../../../tools/bench'),
		args: ['jobs', '--smoke', '--only', 'instructions', '--build', meson.project_build_root()],
		depends: [ringpostd, ringpostctl, ringperf], suite: ['integration', 'long'], timeout: 600,
		env: ['MALLOC_PERTURB_=0'])
	test('integration/bench/scheduling', find_program('../../../tools/bench'),
		args: ['scheduling', '--smoke', '--build', meson.project_build_root(),
			'--chart', meson.current_build_dir() / 'scheduling.svg'],
		depends: [ringpostd, ringpostctl, scheduling_load], suite: ['integration', 'long'], timeout: 600,
		env: ['MALLOC_PERTURB_=0'])
endif
