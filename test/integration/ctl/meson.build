# SPDX-License-Identifier: Apache-2.0
foreach name, env : {'memif': [], 'memif6': ['RP_FAMILY=6']}
	test('integration/ctl_show/' + name, find_program('ctl_show.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root(), 'memif'],
		env: env, depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
foreach name, env : {'memif': [], 'memif6': ['RP_FAMILY=6']}
	test('integration/capture/' + name, find_program('capture.py'),
		args: [meson.project_build_root() / 'app', 'memif'],
		env: env, depends: [ringpostd, ringpostctl],
		suite: name == 'memif6' ? ['integration', 'long'] : 'integration', timeout: 300)
endforeach
test('integration/ctl_commands', find_program('ctl_commands.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root(), ctl_bash],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
foreach name : ['data', 'failures', 'restarts', 'scheduling', 'login']
	test('integration/ctl_jobs/' + name, find_program('ctl_jobs.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: name == 'data' ? ['integration', 'core'] : 'integration', timeout: 240)
endforeach
foreach name : ['operator', 'silent_node', 'commands', 'doctor']
	test('integration/ctl_cluster/' + name, find_program('ctl_cluster.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root(), name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 400)
endforeach
test('integration/ctl_trace', find_program('ctl_trace.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
