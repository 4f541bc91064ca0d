# SPDX-License-Identifier: Apache-2.0
# Debian's own interpreter has python3-etcd3.
test('integration/etcd/basic', find_program('/usr/bin/python3', 'python3'),
	args: [files('etcd_basic.py'), '--server', etcd_server],
	suite: ['integration', 'core'], timeout: 180)
test('integration/etcd/gateway', find_program('gateway.py'), args: [meson.project_build_root() / 'app'],
	depends: ringpostd, suite: ['integration', 'core'], timeout: 180)
test('integration/etcd/snapshot', find_program('snapshot.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 180)
test('integration/etcd/progress', find_program('progress.py'), args: [meson.project_build_root() / 'app'],
	depends: ringpostd, suite: 'integration', timeout: 180)
test('integration/etcd/tls', find_program('tls.py'), args: [meson.project_build_root() / 'app'],
	depends: ringpostd, suite: ['integration', 'core'], timeout: 180)
test('integration/etcd/reflection', find_program('/usr/bin/python3', 'python3'),
	args: [files('reflection.py'), meson.project_build_root() / 'app'],
	depends: ringpostd, suite: 'integration', timeout: 180)
test('integration/etcd/gateway_python', find_program('/usr/bin/python3', 'python3'),
	args: [files('gateway_python.py'), meson.project_build_root() / 'app'],
	depends: ringpostd, suite: 'integration', timeout: 180)
test('integration/etcd/lease_auth', find_program('/usr/bin/python3', 'python3'),
	args: [files('lease_auth.py'), meson.project_build_root() / 'app'],
	depends: ringpostd, suite: 'integration', timeout: 300)
test('integration/etcd/auth_random', find_program('/usr/bin/python3', 'python3'),
	args: [files('auth_random.py'), meson.project_build_root() / 'app'],
	depends: ringpostd, suite: 'integration', timeout: 300)
test('integration/etcd/list_watch', find_program('/usr/bin/python3', 'python3'),
	args: [files('list_watch.py'), meson.project_build_root() / 'app'],
	depends: ringpostd, suite: 'integration', timeout: 300)
test('integration/etcd/floods', find_program('/usr/bin/python3', 'python3'),
	args: [files('floods.py'), meson.project_build_root() / 'app'],
	depends: ringpostd, suite: 'integration', timeout: 300)
foreach name, args : {'differential': [], 'differential/full': ['--operations', '30000']}
	test('integration/etcd/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('differential.py'), meson.project_build_root() / 'app'] + args,
		depends: ringpostd, suite: args == [] ? 'integration' : ['integration', 'long'], timeout: args == [] ? 300 : 1800)
endforeach
# etcd's own suite takes minutes.
test('integration/etcd/e2e', find_program('e2e/run.py'),
	args: [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'e2e'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 3600)
