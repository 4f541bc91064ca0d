# SPDX-License-Identifier: Apache-2.0
foreach scenario : ['validation', 'precedence', 'confirmation', 'races', 'conflicts', 'branches', 'subjects', 'reply_to', 'permissions', 'broadcast',
		'cli', 'durability', 'dead_letters', 'busy_streams', 'refused_mark', 'quotas', 'scale']
	test('integration/definitions/' + scenario, find_program('definitions.py'),
		args: [meson.project_build_root() / 'app', scenario], depends: [ringpostd, ringpostctl],
		suite: scenario in ['confirmation', 'scale'] ? ['integration', 'long'] : 'integration', timeout: 240)
endforeach
test('integration/definitions/fields', find_program('fields.py'), args: meson.project_build_root() / 'app', env: shm_test_env,
	depends: [ringpostd, ringpostctl, shm_test_library], suite: ['integration', 'long'], timeout: 1800)
