# SPDX-License-Identifier: Apache-2.0
lint_dpdk_flags = run_command('pkg-config', '--cflags', 'libdpdk', check: true).stdout().strip().split()

lint_tests = {
	'format': [],
	'headers': cc.cmd_array() + ['-std=gnu11', '-D_GNU_SOURCE', '-DALLOW_EXPERIMENTAL_API', '-I' + meson.project_build_root() / 'proto'] + lint_dpdk_flags,
}
test('lint/dashboard', find_program('../../tools/grafana/make.py'), args: '--check', suite: 'lint')
foreach t, args : lint_tests
	test('lint/' + t, find_program(t + '.py'), args: args, suite: 'lint', timeout: 300)
endforeach
