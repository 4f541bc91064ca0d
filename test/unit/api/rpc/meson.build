# SPDX-License-Identifier: Apache-2.0
# lib/api/rpc has no behaviour of its own. The tests of the services cover it.
