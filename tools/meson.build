# SPDX-License-Identifier: Apache-2.0
foreach tool : ['bind-nic', 'check-host', 'qualify-nic']
	install_data(tool, rename: 'ringpost-' + tool, install_dir: get_option('bindir'), install_mode: 'rwxr-xr-x')
endforeach
install_data('plot', rename: 'ringperf-plot', install_dir: get_option('bindir'), install_mode: 'rwxr-xr-x')
subdir('docgen')
