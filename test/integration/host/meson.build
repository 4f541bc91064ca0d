# SPDX-License-Identifier: Apache-2.0
foreach name, part : {'check_host': 'CheckHost', 'bind_nic': 'BindNic'}
	test('integration/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('host_tools.py'), ringpostd, part], suite: 'integration', timeout: 300)
endforeach
foreach scenario, suites : {'verdicts': [], 'vhost': [], 'slow_host': ['long'], 'bad_switch': ['long']}
	test('integration/qualify_nic/' + scenario, find_program('qualify_nic.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl, ringperf], suite: ['integration'] + suites, timeout: 900)
endforeach
