# SPDX-License-Identifier: Apache-2.0
# One short run without a verdict on the rates keeps the long comparison in working order.
test('integration/kernel/links-smoke', find_program('python3'),
	args: [files('../../../tools/load/kernel_goodput.py'), '--links', link_emulator, '--runs', '1', '--seconds', '2', '--least', '0',
		'--only', 'rtt=10ms loss=0.1%'],
	suite: 'integration', timeout: 300)
# This test checks that the benchmark works. It does not judge the results.
test('integration/bench/goodput', find_program('../../../tools/bench'),
	args: ['goodput', '--smoke', '--only', 'cubic', '--only', 'kernel', '--build', meson.project_build_root()],
	depends: [link_emulator, tcp_links], suite: ['integration', 'long'], timeout: 600)
if dep_libraft.found()
# This test checks that the benchmark works. It does not judge the results.
test('integration/bench/placement', find_program('../../../tools/bench'), args: ['placement', '--smoke', '--build', meson.project_build_root()],
	depends: [ringpostd, ringpostctl, slow_sync], suite: ['integration', 'long'], timeout: 600)
test('integration/soak', find_program('../../../tools/soak'), args: ['--build', meson.project_build_root(), '--minutes', '10'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], priority: 1, timeout: 2400)
endif
