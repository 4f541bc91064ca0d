# SPDX-License-Identifier: Apache-2.0
kernel_echo = executable('kernel_echo', 'dial.c', 'echo.c', 'raw.c',
	dependencies: [dep_util, dep_ip, dep_tcp_support, dep_port])

# The tests transfer a few megabytes. Suite `long` has the larger transfers.
args = [files('echo.py'), '--echo', kernel_echo]
foreach c : [
	['clean', ['--mib', '20']],
	['clean-segments', ['--mib', '20', '--offload', 'off']],
	['checksum-device', ['--mib', '20', '--checksum', 'hw']],
	['tso-port-checksum-device', ['--mib', '20', '--checksum', 'hw', '--tso', 'on']],
	['tso-port', ['--mib', '20', '--checksum', 'sw', '--tso', 'on']],
	['tso-port-loss', ['--mib', '10', '--tso', 'on', '--impair', 'drop=0.02']],
	['ecn', ['--mib', '20', '--ecn']],
	['loss', ['--mib', '20', '--impair', 'drop=0.02']],
	['stopped', ['--mib', '16', '--stop-seconds', '5']],
]
	test('integration/kernel/' + c[0], find_program('python3'), args: args + c[1],
		suite: 'integration', is_parallel: false, timeout: 120)
endforeach
test('integration/kernel/net6', find_program('python3'), args: [files('net6.py'), '--echo', kernel_echo],
	suite: 'integration', is_parallel: false, timeout: 240)
foreach c : [
	['clean', []],
	['clean-segments', ['--offload', 'off']],
	['loss', ['--impair', 'drop=0.02']],
	['loss-segments', ['--impair', 'drop=0.02', '--offload', 'off']],
	['stopped', ['--stop-seconds', '60']],
	['stopped-loss', ['--stop-seconds', '60', '--impair', 'drop=0.02']],
]
	test('integration/kernel/long/' + c[0], find_program('python3'),
		args: args + ['--mib', '100', '--limit', '1500'] + c[1],
		suite: ['integration', 'long'], timeout: 1800)
endforeach
foreach c : [
	['tap', ['--device', 'tap']],
	['tap-ecn', ['--device', 'tap', '--ecn']],
	['packet', ['--device', 'packet']],
	['packet-ecn', ['--device', 'packet', '--ecn']],
	['jumbo-tap', ['--device', 'raw:tap', '--mtu', '9000']],
	['jumbo-packet', ['--device', 'raw:packet', '--mtu', '9000', '--ecn']],
]
	test('integration/kernel/interop-' + c[0], find_program('python3'),
		args: [files('interop.py'), '--echo', kernel_echo] + c[1],
		suite: c[0] in ['tap-ecn', 'packet', 'jumbo-packet'] ? 'integration' : ['integration', 'long'],
		is_parallel: false, timeout: 240)
endforeach
test('integration/kernel/attacks', find_program('/usr/bin/python3', 'python3'),
	args: [files('attacks.py'), '--echo', kernel_echo], suite: 'integration', is_parallel: false, timeout: 240)
