# SPDX-License-Identifier: Apache-2.0
test('integration/reload', find_program('reload.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 240)
test('integration/systemd', find_program('systemd.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl, embed_example], suite: 'integration', timeout: 300)
test('integration/exit_codes', find_program('exit_codes.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 300)
# This test measures the start-up time, so it runs alone.
test('integration/no_config', find_program('no_config.py'), args: [meson.project_build_root() / 'app'],
	depends: ringpostd, is_parallel: false, suite: 'integration', timeout: 300)
