# SPDX-License-Identifier: Apache-2.0
if not dep_libraft.found()
	subdir_done()
endif
foreach scenario : ['basics', 'members', 'recovery', 'damage', 'quota', 'catch_up', 'full_disk', 'auth', 'queues', 'no_quorum',
		'old_copy', 'late_keepalive', 'nats', 'tls', 'two_stores', 'foreign_snapshot', 'ran_alone']
	test('integration/raft/' + scenario, find_program('scenarios.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: scenario in ['catch_up', 'old_copy'] ? ['integration', 'long'] : 'integration', timeout: 240)
endforeach
foreach scenario : ['validation', 'precedence', 'confirmation', 'races', 'reply_to', 'permissions', 'broadcast', 'cli', 'durability', 'quotas', 'scale']
	test('integration/definitions/' + scenario, find_program('definitions.py'),
		args: [meson.project_build_root() / 'app', scenario], depends: [ringpostd, ringpostctl],
		suite: scenario in ['confirmation', 'scale'] ? ['integration', 'long'] : 'integration', timeout: 240)
endforeach
test('integration/definitions/fields', find_program('fields.py'), args: meson.project_build_root() / 'app', env: shm_test_env,
	depends: [ringpostd, ringpostctl, shm_test_library], suite: ['integration', 'long'], timeout: 1800)
test('integration/certificates/revoked_member', find_program('../certificates.py'),
	args: [meson.project_build_root() / 'app', 'revoked_member'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
# The Go client downloads its modules.
foreach name, rounds : {'failover': '1', 'failover/full': '4'}
	test('integration/raft/' + name, find_program('failover.py'),
		args: [meson.project_build_root() / 'app', meson.current_build_dir(), rounds],
		depends: ringpostd, is_parallel: false, suite: rounds == '1' ? 'clients' : ['integration', 'long'], timeout: 1800)
endforeach
test('integration/fourth_host', find_program('fourth_host.py'), args: meson.project_build_root() / 'app',
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 900)
test('integration/soak', find_program('../../../tools/soak'), args: ['--build', meson.project_build_root(), '--minutes', '10'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 2400)
test('integration/raft/kubernetes', find_program('kubernetes.py'), args: meson.project_build_root() / 'app',
	depends: ringpostd, is_parallel: false, suite: ['integration', 'long'], timeout: 900)
test('integration/raft/e2e', find_program('../etcd/e2e/run.py'),
	args: [meson.project_build_root() / 'app', '--raft', '--work', meson.current_build_dir() / 'e2e'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 3600)
test('integration/durable/recovery_status', find_program('recovery_status.py'), args: meson.project_build_root() / 'app',
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
foreach name : ['contents', 'backlog', 'failover', 'refusals', 'secure']
	test('integration/backup/' + name, find_program('backup.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: name in ['failover', 'refusals'] ? ['integration', 'long'] : 'integration',
		timeout: 400)
endforeach
volatile_cache = shared_module('volatile_cache', 'volatile_cache.c')
foreach name, args : {'backlog': [], 'first_put': [], 'full_disk': [], 'damaged': [], 'offline': [], 'old_files': [], 'handover': [],
		'deleted_record': [], 'single_copy': [], 'old_image': [], 'nats': [], 'refill': [], 'disasters': [], 'failed_sync': [], 'power': ['5'], 'kills': ['4']}
	test('integration/durable/' + name, find_program('durable.py'),
		args: [meson.project_build_root() / 'app', name, volatile_cache, args],
		depends: [ringpostd, ringpostctl], timeout: 300,
		suite: name in ['damaged', 'offline', 'nats', 'refill', 'disasters', 'failed_sync'] ? ['integration', 'long'] : 'integration')
endforeach
foreach name, kills : {'kills': '100', 'power': '50'}
	test('integration/durable/' + name + '/full', find_program('durable.py'),
		args: [meson.project_build_root() / 'app', name, volatile_cache, kills],
		depends: [ringpostd, ringpostctl], is_parallel: false, suite: ['integration', 'long'], timeout: 3600)
endforeach
foreach name : ['repair', 'scrub', 'lost', 'files', 'unreadable', 'old_version']
	test('integration/durable/storage/' + name, find_program('storage.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], timeout: 600,
		suite: name in ['repair', 'unreadable', 'old_version'] ? 'integration' : ['integration', 'long'])
endforeach
foreach name, args : {'quorum': ['quorum'], 'copies': ['copies'], 'single_node': ['single_node'], 'rolling': ['rolling', '1'],
		'rolling/full': ['rolling', '20'], 'full_voter': ['full_voter']}
	test('integration/safe_stop/' + name, find_program('safe_stop.py'), args: [meson.project_build_root() / 'app', args],
		depends: [ringpostd, ringpostctl], suite: name in ['rolling/full', 'full_voter'] ? ['integration', 'long'] : 'integration',
		timeout: name == 'rolling/full' ? 1800 : 300)
endforeach
slow_sync = shared_module('slow_sync', 'slow_sync.c')
foreach name : ['rebalance', 'growth', 'racks', 'planned_stop', 'slow_follower', 'slow_dispatcher', 'full_follower', 'full_dispatcher']
	test('integration/placement/' + name, find_program('placement.py'), args: [meson.project_build_root() / 'app', name, slow_sync],
		depends: [ringpostd, ringpostctl], timeout: 600,
		suite: name in ['rebalance', 'slow_follower'] ? 'integration' : ['integration', 'long'])
endforeach
# This test checks that the benchmark works. It does not judge the results.
test('integration/bench/placement', find_program('../../../tools/bench'), args: ['placement', '--smoke', '--build', meson.project_build_root()],
	depends: [ringpostd, ringpostctl, slow_sync], suite: ['integration', 'long'], timeout: 600)
# Each case is SCENARIO/PROTOCOL/SIZE.
backlog_cases = ['filters/nats/2048', 'retries/libringpost/2048', 'unacked/etcd/2048', 'jobs/libringpost/2048', 'memory/nats/2048']
long_backlog_cases = ['status_page/nats/2048', 'replay/nats/2048', 'jobs/etcd/200000', 'unacked/etcd/200000']
foreach scenario : ['filters', 'retries', 'discards', 'moves']
	foreach variant : ['nats/2048', 'etcd/2048', 'libringpost/2048', 'nats/200000']
		if scenario / variant not in backlog_cases
			long_backlog_cases += scenario / variant
		endif
	endforeach
endforeach
foreach name : backlog_cases + long_backlog_cases
	test('integration/durable/backlogs/' + name, find_program('backlogs.py'),
		args: [meson.project_build_root() / 'app', name.split('/')], env: shm_test_env,
		depends: [ringpostd, ringpostctl, shm_test_library], timeout: 600,
		suite: name in backlog_cases ? 'integration' : ['integration', 'long'])
endforeach
foreach name : ['protocols', 'backlog', 'many_groups', 'crashes', 'sizes']
	test('integration/scheduling/' + name, find_program('scheduling.py'), args: [meson.project_build_root() / 'app', name],
		env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library], timeout: 600,
		suite: name in ['crashes', 'sizes'] ? ['integration', 'long'] : 'integration')
endforeach
