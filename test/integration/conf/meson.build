# SPDX-License-Identifier: Apache-2.0
test_programs += executable('conf_tool', 'conf_tool.c', dependencies: [dep_conf, dep_test])
