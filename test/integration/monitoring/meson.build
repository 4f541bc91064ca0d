# SPDX-License-Identifier: Apache-2.0
foreach name : ['access', 'many_queues', 'browser']
	test('integration/status_page/' + name, find_program('status_page.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: name == 'browser' ? ['integration', 'long'] : 'integration', timeout: 600)
endforeach
foreach name : ['jobs', 'waiting', 'bound', 'browser']
	test('integration/pools/' + name, find_program('pools.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root(), name],
		depends: [ringpostd, ringpostctl], suite: name == 'browser' ? ['integration', 'long'] : 'integration', timeout: 400)
endforeach
foreach scenario : ['no_link', 'cut_off', 'wrong_secret', 'duplicate_id', 'memory_low', 'dispatcher_lost']
	test('integration/health/' + scenario, find_program('health.py'), args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
# Debian's own interpreter has prometheus_client.
test('integration/telemetry', find_program('/usr/bin/python3', 'python3'),
	args: [files('telemetry.py'), meson.project_build_root() / 'app', meson.project_source_root(), load_client],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 600)
if dep_libraft.found()
	test('integration/fourth_host', find_program('fourth_host.py'), args: meson.project_build_root() / 'app',
		depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 900)
endif
