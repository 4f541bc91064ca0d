# SPDX-License-Identifier: Apache-2.0
foreach scenario : ['basics', 'members', 'recovery', 'damage', 'quota', 'catch_up', 'full_disk', 'auth', 'queues', 'no_quorum',
		'old_copy', 'late_keepalive', 'nats', 'tls', 'two_stores', 'foreign_snapshot', 'ran_alone', 'check_config', 'two_additions']
	test('integration/raft/' + scenario, find_program('scenarios.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: scenario in ['catch_up', 'old_copy'] ? ['integration', 'long'] : 'integration', timeout: 240)
endforeach
# The Go client downloads its modules.
foreach name, rounds : {'failover': '1', 'failover/full': '4'}
	test('integration/raft/' + name, find_program('failover.py'),
		args: [meson.project_build_root() / 'app', meson.current_build_dir(), rounds],
		depends: ringpostd, is_parallel: rounds != '1', suite: rounds == '1' ? 'clients' : ['integration', 'long'], timeout: 1800)
endforeach
test('integration/raft/kubernetes', find_program('kubernetes.py'), args: meson.project_build_root() / 'app',
	depends: ringpostd, is_parallel: false, suite: ['integration', 'long'], timeout: 900)
test('integration/raft/e2e', find_program('../etcd/e2e/run.py'),
	args: [meson.project_build_root() / 'app', '--raft', '--work', meson.current_build_dir() / 'e2e'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], priority: 1, timeout: 3600)
