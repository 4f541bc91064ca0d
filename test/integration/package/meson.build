# SPDX-License-Identifier: Apache-2.0

# The two tests of a release share the packages, which the first of them builds into this directory.
foreach release : ['bookworm', 'trixie']
	foreach name, script : {'install': 'install.py', 'how-to': 'how_to.py'}
		test('package' / name / release, find_program(script), args: [release, meson.current_build_dir()],
			suite: 'long', is_parallel: false, timeout: 7200)
	endforeach
endforeach
