# SPDX-License-Identifier: Apache-2.0

# The tests of a release share the packages, which the first of them builds into this directory.
foreach release : ['bookworm', 'trixie']
	test('package/install' / release, find_program('install.py'), args: [release, meson.current_build_dir()],
		suite: 'long', priority: 1, timeout: 7200)
endforeach
test('package/how-to/trixie', find_program('how_to.py'), args: ['trixie', meson.current_build_dir()],
	suite: 'long', is_parallel: false, timeout: 7200)
test('package/image', find_program('image.py'), args: ['trixie', meson.current_build_dir()], suite: 'long',
	priority: 1, timeout: 7200)
# This test does not fit into the long tier. Run it before a release, with `meson test --benchmark NAME`.
benchmark('package/how-to/bookworm', find_program('how_to.py'), args: ['bookworm', meson.current_build_dir()],
	timeout: 7200)

if dep_libraft.found()
	foreach scenario : ['lint', 'starts', 'plain', 'grow', 'device', 'apiserver']
		test('integration/chart/' + scenario, find_program('chart.py'), args: [scenario, meson.project_build_root() / 'app'],
			depends: [ringpostd, ringpostctl], timeout: 900,
			suite: scenario in ['lint', 'starts'] ? 'integration' : ['integration', 'long'])
	endforeach
endif
