# SPDX-License-Identifier: Apache-2.0
# Debian's own interpreter has python3-etcd3.
foreach scenario : ['browsers', 'connections', 'fan_out', 'framing', 'lock_memory', 'compared_bytes', 'leases', 'memory_stranger', 'memory_tenant', 'pools', 'turns', 'work']
	test('integration/limits/' + scenario, find_program('/usr/bin/python3', 'python3'),
		args: [files('limits.py'), meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
longest_iteration = shared_module('longest_iteration', 'longest_iteration.c',
	override_options: 'b_sanitize=none')
foreach mode : dep_libraft.found() ? ['broadcast', 'raft'] : ['broadcast']
	test('integration/limits/slices/' + mode, find_program('/usr/bin/python3', 'python3'),
		args: [files('slices.py'), meson.project_build_root() / 'app', mode, longest_iteration],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 600)
endforeach
# The sanitizers replace memcpy() too.
if dep_libraft.found() and get_option('b_sanitize') == 'none'
	counted_copies = shared_module('counted_copies', 'longest_iteration.c',
		c_args: ['-DCOUNT_COPIES', '-fno-builtin', '-U_FORTIFY_SOURCE'])
	test('integration/limits/large_pauses', find_program('/usr/bin/python3', 'python3'),
		args: [files('large_pauses.py'), meson.project_build_root() / 'app', counted_copies],
		env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library], suite: 'integration', timeout: 600)
endif
test('integration/limits/collisions', find_program('/usr/bin/python3', 'python3'),
	args: [files('collisions.py'), meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
# The floods take all CPU time that they can get, which would disturb other tests.
test('integration/limits/abuse', find_program('/usr/bin/python3', 'python3'),
	args: [files('abuse.py'), meson.project_build_root() / 'app'],
	env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library], is_parallel: false, suite: 'integration', timeout: 300)
# Each run needs up to 3 GiB of memory, so the runs do not overlap.
largest_setups = ['port-tls-tight', 'local-tight', 'kernel', 'kernel-tls', 'port', 'kernel-fallback']
if dep_libraft.found()
	largest_setups += ['local-disk-tight', 'kernel-disk-tight', 'kernel-tls-disk', 'port-disk', 'port-tls-disk']
endif
foreach setup : largest_setups
	test('integration/limits/largest_message/' + setup, find_program('/usr/bin/python3', 'python3'),
		args: [files('largest_message.py'), meson.project_build_root() / 'app', setup],
		env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library], is_parallel: false,
		suite: setup == largest_setups[0] ? 'integration' : ['integration', 'long'], timeout: 600)
endforeach
foreach scenario : ['windows', 'recalls']
	test('integration/flow_control/' + scenario, find_program('/usr/bin/python3', 'python3'),
		args: [files('flow_control.py'), meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: ['integration'] + (scenario == 'windows' ? ['core'] : []), timeout: 400)
endforeach
test('integration/queue_abuse', find_program('/usr/bin/python3', 'python3'),
	args: [files('queue_abuse.py'), meson.project_build_root() / 'app'], depends: [ringpostd, ringpostctl],
	suite: 'integration', timeout: 300)
test('integration/memory_full', find_program('memory_full.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 300)
# Debian's own interpreter has python3-etcd3.
test('integration/bad_input', find_program('/usr/bin/python3', 'python3'),
	args: [files('bad_input.py'), meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 300)
test('integration/port_noise', find_program('/usr/bin/python3', 'python3'),
	args: [files('port_noise.py'), meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
