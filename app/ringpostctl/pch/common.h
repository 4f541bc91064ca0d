/* SPDX-License-Identifier: Apache-2.0 */

/* Precompiled, because most files of the program include these headers. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>
