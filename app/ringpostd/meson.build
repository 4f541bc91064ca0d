# SPDX-License-Identifier: Apache-2.0
ringpostd_sources = files('main.c', 'systemd.c')
ringpostd = executable('ringpostd', ringpostd_sources,
	dependencies: [dep_startup, dep_jemalloc, dependency('libsystemd')], install: true)
