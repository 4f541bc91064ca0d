/* SPDX-License-Identifier: Apache-2.0 */

/* Prints the samples of a link; see encodings.h. */

#include <cluster/link/frame.h>
#include <cluster/link/hello_priv.h>

#include "encodings.h"

void print_link(void)
{
	const struct link_preamble preamble = {
		.version = 3, .mode = 1, .link = 2, .k = 4, .node = 5};
	const struct rp_frame_header header = {.type = 1, .hash = 2, .length = 3};
	const struct link_hello hello = {
		.hello_digest = {1}, .challenge_digest = {2}, .binding = {3}};
	uint8_t bytes[LINK_MESSAGE_BYTES_MAX];

	link_preamble_write(&preamble, bytes);
	print_sample("link preamble", bytes, LINK_PREAMBLE_BYTES);
	link_mac(&hello, LINK_FROM_ACCEPTOR, SECRET, sizeof(SECRET), bytes);
	print_sample("link MAC", bytes, LINK_MAC_BYTES);
	rp_frame_header_write(&header, bytes);
	print_sample("link frame header", bytes, RP_FRAME_HEADER_BYTES);
}
