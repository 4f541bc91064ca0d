# SPDX-License-Identifier: Apache-2.0
test('integration/job_keys', find_program('job_keys.py'),
	args: [meson.project_build_root() / 'app', 'none'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 120)
foreach t, args : {'rules': ['rules'], 'recovery': ['recovery'], 'slow': ['slow', '20'], 'slow_long': ['slow', '1024']}
	test('integration/job_cluster/' + t, find_program('/usr/bin/python3', 'python3'),
		args: [files('job_cluster.py'), meson.project_build_root() / 'app', args],
		depends: [ringpostd, ringpostctl], suite: t == 'slow_long' ? ['integration', 'long'] : 'integration',
		timeout: t == 'slow_long' ? 1200 : 300)
endforeach
# Run this benchmark on an idle machine: `meson test -C build --benchmark jobs/beside`.
benchmark('jobs/beside', find_program('/usr/bin/python3', 'python3'),
	args: [files('job_cluster.py'), meson.project_build_root() / 'app', 'beside', '10'],
	depends: [ringpostd, ringpostctl], timeout: 900)
