# SPDX-License-Identifier: Apache-2.0
test_programs += executable('kernel_echo', 'dial.c', 'echo.c', 'raw.c',
	dependencies: [dep_util, dep_ip, dep_tcp_support, dep_port, dep_fast_link])
