# SPDX-License-Identifier: Apache-2.0
foreach name : ['protocols', 'backlog', 'many_groups', 'crashes', 'sizes']
	test('integration/scheduling/' + name, find_program('scheduling.py'), args: [meson.project_build_root() / 'app', name],
		env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library], timeout: 600,
		suite: name in ['crashes', 'sizes'] ? ['integration', 'long'] : 'integration')
endforeach
