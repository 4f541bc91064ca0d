# SPDX-License-Identifier: Apache-2.0
ringpostd = executable('ringpostd', 'main.c', 'systemd.c',
	dependencies: [dep_embed, dependency('libsystemd')], install: true)
