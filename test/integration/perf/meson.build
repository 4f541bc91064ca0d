# SPDX-License-Identifier: Apache-2.0
foreach kind : ['memif', 'vhost', 'vhost-offloads', 'ktcp']
	test('integration/ringperf/' + kind, find_program('ringperf_smoke.py'),
		args: ['--ringperf', ringperf, '--kind', kind],
		suite: kind == 'vhost-offloads' ? ['integration', 'long'] : 'integration', timeout: 120)
endforeach
foreach t : [['stream', ['stream', '20000']], ['rr', ['rr', '20000']], ['many', ['many', '2000', '40000']],
	['churn', ['churn', '20000']]]
	# Run these tests one at a time, because concurrent tests would compete for the same free hugepages.
	test('unit/perf/tcp_cost/' + t[0], tcp_cost, args: t[1], suite: 'unit', timeout: 60, is_parallel: false)
endforeach
valgrind = find_program('valgrind', required: false)
if get_option('optimization') == '3' and get_option('b_sanitize') == 'none' and valgrind.found()
	test('unit/perf/instructions', find_program('instructions.py'),
		args: [tcp_cost, cc.get_id() + ' ' + cc.version()], suite: 'unit', timeout: 300, is_parallel: false)
endif

# Many etcd clients on one node.
foreach name, args : {'etcd_scale': [], 'etcd_scale/full': ['--full', '--only', 'scale,stuck,churn']}
	test('integration/perf/' + name, find_program('etcd_scale.py'),
		args: [meson.project_build_root() / 'app', etcd_load] + args,
		depends: ringpostd, is_parallel: false, suite: args == [] ? 'integration' : 'long', timeout: 2400)
endforeach

# This test checks that `tools/bench links` works. It does not judge the results.
test('integration/perf/links', find_program('../../../tools/bench'),
	args: ['links', '--build', meson.project_build_root(), '--smoke'],
	depends: links_load, suite: ['integration', 'long'], timeout: 240)

benchmark('queues/million', many_queues,
	suite: 'long', timeout: 900, env: ['MALLOC_PERTURB_=0'])
