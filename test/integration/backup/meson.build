# SPDX-License-Identifier: Apache-2.0
foreach name : ['contents', 'backlog', 'failover', 'refusals', 'conflicts', 'obstacles', 'secure', 'pipes', 'forced_cluster']
	test('integration/backup/' + name, find_program('backup.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: name in ['failover', 'refusals'] ? ['integration', 'long'] : 'integration',
		timeout: 400)
endforeach
