# SPDX-License-Identifier: Apache-2.0
foreach name, args : {'memif': ['memif'], 'vhost': ['vhost'], 'none': ['none'], 'shards': ['vhost', '4']}
	test('integration/two_nodes/' + name, find_program('two_nodes.py'),
		args: [meson.project_build_root() / 'app'] + args,
		depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 240)
endforeach
test('integration/offloads', find_program('offloads.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 400)
test('integration/links/short', find_program('links.py'),
	args: [meson.project_build_root() / 'app', 'vhost', 'short'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 400)
foreach port : ['memif', 'vhost', 'none']
	test('integration/links/' + port, find_program('links.py'),
		args: [meson.project_build_root() / 'app', port],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 400)
endforeach
foreach port : ['af_packet', 'none']
	test('integration/links_cut/' + port, find_program('links_cut.py'),
		args: [meson.project_build_root() / 'app', port], depends: [ringpostd, ringpostctl],
		suite: port == 'none' ? ['integration', 'long'] : 'integration', is_parallel: false, timeout: 300)
endforeach
test('integration/two_nodes/memif6', find_program('two_nodes.py'), args: [meson.project_build_root() / 'app', 'memif'],
	env: ['RP_FAMILY=6'], depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
test('integration/veth', find_program('veth.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
