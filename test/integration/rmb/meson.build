# SPDX-License-Identifier: Apache-2.0
if not dep_hiredis.found()
	subdir_done()
endif
test('integration/rmb', find_program('/usr/bin/python3', 'python3'),
	args: [files('rmb.py'), meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
