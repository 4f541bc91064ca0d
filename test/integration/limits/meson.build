# SPDX-License-Identifier: Apache-2.0
# Debian's own interpreter has python3-etcd3.
foreach scenario : ['browsers', 'connections', 'fan_out', 'framing', 'lock_memory', 'compared_bytes', 'leases', 'memory_stranger', 'memory_tenant', 'pools', 'turns', 'work']
	test('integration/limits/' + scenario, find_program('/usr/bin/python3', 'python3'),
		args: [files('limits.py'), meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
# The floods take all CPU time that they can get, which would disturb other tests.
test('integration/limits/abuse', find_program('/usr/bin/python3', 'python3'),
	args: [files('abuse.py'), meson.project_build_root() / 'app'],
	env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library], is_parallel: false, suite: 'integration', timeout: 300)
