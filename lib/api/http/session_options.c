/* SPDX-License-Identifier: Apache-2.0 */

/* Sets the options of nghttp2, whose library may be newer than its headers. */

#include <api/http/session_options.h>

#define OUTBOUND_ACKS_MAX 100000
/*
 * Since 1.67, nghttp2 closes a connection after too many "glitches". Each DATA frame that is in
 * flight when its stream is reset counts as one, so a refused request or a cancelled call causes
 * dozens. These limits lie above what a correct peer sends.
 */
#define GLITCHES_BURST 1000000
#define GLITCHES_PER_S 100000

#if NGHTTP2_VERSION_NUM < 0x014300
void nghttp2_option_set_glitch_rate_limit(nghttp2_option *option, uint64_t burst, uint64_t rate);
#endif
#pragma weak nghttp2_option_set_glitch_rate_limit

nghttp2_option *http_session_options_new(void)
{
	nghttp2_option *option;

	if (nghttp2_option_new(&option) != 0)
		return NULL;
	nghttp2_option_set_no_http_messaging(option, 1);
	/* Window updates are manual, so that a paused stream applies backpressure. */
	nghttp2_option_set_no_auto_window_update(option, 1);
	nghttp2_option_set_no_closed_streams(option, 1);
	nghttp2_option_set_max_outbound_ack(option, OUTBOUND_ACKS_MAX);
	if (nghttp2_option_set_glitch_rate_limit)
		nghttp2_option_set_glitch_rate_limit(option, GLITCHES_BURST, GLITCHES_PER_S);
	return option;
}
