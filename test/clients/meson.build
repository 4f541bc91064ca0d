# SPDX-License-Identifier: Apache-2.0
# Tests of real client libraries and of the SDKs. Most of them download the packages of their lock files.
test_programs += executable('sdk_driver', 'sdk/driver.c', dependencies: [ringpost_dep, dependency('zlib')])
# `ninja -C build clients-page` rewrites the tables of test/clients/etcd-libraries.md.
run_target('clients-page', command: [find_program('/usr/bin/python3', 'python3'), '-m', 'clients.matrix'],
	env: {'PYTHONPATH': meson.project_source_root() / 'test', 'RP_BUILD': meson.project_build_root()}, depends: ringpostd)
