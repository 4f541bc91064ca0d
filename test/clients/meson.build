# SPDX-License-Identifier: Apache-2.0
# Real client libraries against ringpostd and a real etcd. What needs no build is part of integration; the others
# fetch what their lock files name, and run with `tools/check --full`.
clients_page = meson.project_source_root() / 'docs/reference/etcd-compatibility.md'
clients_args = [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work',
	'--page', clients_page]
# A page of one column a client: written by `ninja -C build clients-page`.
run_target('clients-page', command: [find_program('run.py'), clients_args, '--write'], depends: ringpostd)
foreach c : ['etcdctl', 'python-etcd3', 'python-etcd3gw']
	test('integration/clients/' + c, find_program('run.py'), args: clients_args + ['--client', c],
		depends: ringpostd, suite: ['integration', 'clients'], timeout: 300)
endforeach
# One after the other: they share a cache, and a build takes all CPUs.
foreach c : ['go-3.5', 'go-3.6', 'rust', 'node']
	test('clients/' + c, find_program('run.py'), args: clients_args + ['--client', c],
		depends: ringpostd, is_parallel: false, suite: 'clients', timeout: 1800)
endforeach
# The programs of docs/examples, through a drain and a restart of every node.
test('clients/examples', find_program('examples.py'),
	args: [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work'],
	depends: [ringpostd, ringpostctl], is_parallel: false, suite: 'clients', timeout: 1800)
# A node of a cluster that is written in Python; Debian's own interpreter has gRPC.
test('integration/clients/peer', find_program('peer/run.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'clients'], timeout: 240)
test('unit/clients/judge', find_program('judge_test.py'), suite: 'unit')
# Jobs by the native service and by keys, in every language; the integration suite has what needs no build.
test('clients/process', find_program('process.py'),
	args: [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work'],
	depends: ringpostd, is_parallel: false, suite: 'clients', timeout: 1800)
test('integration/clients/process', find_program('process.py'),
	args: [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work-process', '--across', '--only', 'c', 'python'],
	depends: ringpostd, suite: ['integration', 'clients'], timeout: 300)
