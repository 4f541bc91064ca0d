# SPDX-License-Identifier: Apache-2.0
test_programs += executable('port_peer', 'port_peer.c', dependencies: [dep_util, dep_port, dep_fast_link])
test_programs += shared_module('flow_rules', 'flow_rules.c', dependencies: dep_dpdk)
test_programs += shared_module('vlan_filter', 'vlan_filter.c', dependencies: dep_dpdk)
test_programs += shared_module('model_nic', 'model_nic.c', dependencies: dep_dpdk)
