# SPDX-License-Identifier: Apache-2.0
test('integration/durable/recovery_status', find_program('recovery_status.py'), args: meson.project_build_root() / 'app',
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
test('integration/durable/raft_cut', find_program('raft_cut.py'), args: meson.project_build_root() / 'app',
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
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
