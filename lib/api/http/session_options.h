/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The options of nghttp2 that the server and the client share. */

#include <nghttp2/nghttp2.h>

/**
 * Creates the options for a session. Any thread may call the function.
 *
 * @return The options, which the caller frees with nghttp2_option_del(), or NULL without memory.
 */
nghttp2_option *http_session_options_new(void);
