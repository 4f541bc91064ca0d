# SPDX-License-Identifier: Apache-2.0
install_data(port_driver_files, install_dir: get_option('datadir') / 'ringpost' / 'drivers-config')
install_data('schema.yaml', install_dir: get_option('datadir') / 'ringpost' / 'drivers-config')
