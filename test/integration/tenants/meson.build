# SPDX-License-Identifier: Apache-2.0
test_programs += shared_module('gate', 'gate.c', override_options: 'b_sanitize=none')
