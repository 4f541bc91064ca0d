# SPDX-License-Identifier: Apache-2.0
test('build/hardening', find_program('hardening.py'),
	args: (fortify ? ['--fortify'] : []) + [ringpostd, ringpostctl, ringperf, embed_library, client_library], suite: 'unit')
test('build/reconfigure', find_program('reconfigure.sh'), suite: 'unit', timeout: 120)
test('build/minimal', find_program('minimal.py'), suite: ['integration', 'long'], timeout: 1800)

# A program without a sanitizer cannot load an instrumented library.
if get_option('b_sanitize') == 'none'
	test('integration/embed/installed', find_program('outside.py'), args: ['installed', meson.project_build_root()],
		depends: [ringpostd, ringpostctl, ringperf, embed_library, client_library], suite: 'integration', timeout: 600)
	test('integration/embed/subproject', find_program('outside.py'), args: ['subproject'],
		suite: ['integration', 'long'], is_parallel: false, timeout: 1800)
endif
